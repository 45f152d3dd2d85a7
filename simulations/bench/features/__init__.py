"""The CPU time of features at a small and a tenfold input, beside Consul where it has them.

Each subject is a file whose ``measure`` sets the scene and times its operations on a `trial.Trial`.
`gaps` compares the trials, and puts the worst gap first. No subject knows another.
"""
