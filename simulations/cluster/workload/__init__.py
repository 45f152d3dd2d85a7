"""The clients of a plan's ``[workload]``, their history and its checks."""
