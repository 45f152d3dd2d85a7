"""What an experiment recorded, and its figures, verdicts and reports.

Both drivers fill a `record.Record`. `reach`, `agreement`, `acceptances` and `alarms` each answer one
kind of question about it, and `samples` gathers their answers. `figures` summarises the samples for
``run`` and ``cluster``, and `samples.measure` for a sweep. `completions` times whole steps, which
`step_figures` turns into further columns of a sweep.

It must not know the rest of `simulations.cluster`, which runs the experiments.
"""
