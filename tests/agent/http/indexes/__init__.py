"""If the body of a blocking read changes, does its index grow? A search tries random writes.

    seed --> writes --> server --after each write to the store--> observer --> findings

* `entries` draws nodes, services and checks, and `writes` sends them and all other writes.
* `reads` lists each blocking route with the parameters that narrow it.
* `observer` repeats all reads after every write, and keeps a `follower` blocked on each.
* `search` runs one seed, with a restart of the server, and collects the `findings`.
"""
