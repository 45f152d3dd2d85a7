"""The rules that turn a write into changes, or reject it. `apply` is the entry point.

They do not know which engine runs them.

Rules read and change the tables of `agent.store.rows` inside an SQLite transaction that the engine ends.
They use no clock and no randomness, so the same writes always lead to the same state.
"""
