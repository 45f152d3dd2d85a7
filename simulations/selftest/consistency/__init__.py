"""Checks that three servers on etcd act as one store while processes and links fail.

It must not know the simulator, or how the servers store data.

run                      one run: start, faults, calm, verdict
testbed, proxy, nemesis  the processes, their links, and the faults
client, workers          the requests
history                  what the workers saw, in rounds that each have new keys
register, locks          the checkers of linearizability and of locks
"""
