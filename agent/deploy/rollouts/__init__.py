"""The agent's side of rollouts: their steps, their records, and the events that overtake them.

It knows no batches, deadlines or HTTP. The command decides when to take which step.
"""
