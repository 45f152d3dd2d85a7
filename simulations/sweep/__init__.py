"""``gossip simulate sweep``: one plan, run for each combination of some values and for each seed.

This package must not know how a figure is measured, nor what a key of a plan means. So a new figure
of `simulations/cluster/results/samples.py` and a new key of `simulations/plans/plan.py` need no
change here. A sweep passes through these files:

    source                the plan's file, and the command with `--set` that repeats one run
    values, edits, grid   `--vary` becomes combinations, each with a plan that is known to be valid
    spellings             `.1`, `10%` and `True` are parsed according to the type of their key
    task, build           one run, as plain data, and the digest under which it is stored
    local, remote, worker execute the runs on this machine, or on Dask workers
    request               the source code that is sent to a Dask worker
    run, caveats          one run, in a process of its own, and the warnings about its figures
    signals               Ctrl-C takes effect only after the finished runs are stored
    journal, folder       finished runs are stored at once, and the user's files are left alone
    inputs, logs          which of the user's files a run depends on, and the logs of a failed run
    summary, results      medians and intervals; the runs so far, with the warnings about them
    reading               which statistic of a figure is shown, and in which unit
    tables, charts, words the results as CSV and JSON, as plots, and as text
    files                 which files are written to the folder, and when
"""
