"""What an experiment recorded, and its figures, verdicts and reports.

It must not know the rest of `simulations.cluster`, which runs the experiments.
"""
