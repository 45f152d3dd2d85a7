"""``gossip simulate sweep``: one plan, run for each combination of some values and for each seed.

It must not know how a figure is measured, nor what a key of a plan means. So a new figure of
`simulations/cluster/results/samples.py` and a new key of `simulations/plans/plan.py` need no
change here. A sweep passes through these files:

    values, edits, grid   `--vary` becomes combinations, each with a plan that is known to be valid
    spellings             `.1`, `10%` and `True` are read by the type of their key
    task, build           one run, as plain data, and the digest under which it is stored
    local, remote, worker runs happen on this machine, or on the workers of Dask
    request               the code that a worker of Dask is sent
    run, caveats          one run, in a process of its own, and the warnings about its figures
    signals               Ctrl-C waits until the runs that have ended are stored
    journal, folder       finished runs are stored at once, and the user's files are left alone
    summary, results      medians and intervals; the runs so far, with the warnings about them
    reading               which statistic of a figure is shown, and in which unit
    tables, charts, words the results as CSV and JSON, as plots, and as text
    files                 what the folder gets, and when
"""
