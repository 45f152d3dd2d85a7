"""A plan's ``[workload]``: clients add unique values to a set, and their history is checked.

history    the operations, and the parser of a read's output
agreement  when the final reads may stop
checks     what a history proves
client     the commands of one node
runner     all clients through a run, and the files that they leave
"""
