"""Judges deployments: whether each member has run the event that it should, and is healthy.

This package does not know its callers. `gossip receipts`, a rollout and the web UI all use its
verdicts, so that they cannot disagree. `agent/commands/rollout/__init__.py` follows a rollout, whose
events and records are in `agent/deploy/rollouts/`.

The path of `gossip receipts`:

1. `agent/deploy/survey.py` asks the members which event of a name they ran last, and
   `agent/deploy/observer.py` turns each answer into an observed state.
2. `agent/deploy/known_events.py` gathers the events of that name, and
   `agent/deploy/deployments.py` decides which one each member should have run.
3. `agent/deploy/last_runs.py` calls `agent/deploy/verdict.py` to judge each member.
   `agent/deploy/undone.py` detects a deployment that an earlier one has replaced, and
   `agent/deploy/progress.py` distinguishes a running rollout from one that has gone wrong.

With `-expect`, `agent/deploy/expectation.py` replaces steps 2 and 3: it judges the members' answers
by the user's payload alone.
"""
