"""The history: groups failures into incidents, lists routine changes, and stores both in a file.

This package serves no HTTP, and sends no entry to other agents. A client only reads the incidents of
other datacenters from a server; see `agent/monitoring/incidents/borrowed.py`.

Every agent keeps its own history, because a central monitor could be the machine that fails. The
price is that agents must agree on who notifies. The path of an incident:

1. `agent/monitoring/incidents/tracker.py` wakes when the member list changes, and otherwise every
   30 s.
2. `agent/monitoring/incidents/grouping.py` groups failures into entries by the rules of
   `agent/monitoring/conclusions.py`, which the overview uses too.
   `agent/monitoring/incidents/roll_call.py` pings members, because an agent that is cut off needs
   minutes to declare the others failed. `agent/monitoring/incidents/partitions.py` decides on which
   side of a partition this agent is. `agent/monitoring/incidents/routine.py` groups the routine
   changes: joins, leaves and restarts. `agent/monitoring/incidents/hearsay.py` lists the failures
   that a restart of this agent would hide.
3. `agent/monitoring/incidents/ledger.py` limits the entries and writes them. The file format,
   `agent/monitoring/incidents/stored.py`, uses the field names of `Entry` and `Change`, so do not
   rename those fields. `agent/monitoring/incidents/retained.py` stores the retained events beside
   the entries.
4. Entries store facts. `agent/monitoring/incidents/listing.py` selects them for each reader.
   `agent/monitoring/incidents/spans.py` finds each member's own times and cause.
   `agent/monitoring/incidents/wording.py` turns them into text, and
   `agent/monitoring/incidents/rendering.py` into JSON.
5. `agent/monitoring/notifications/notifier.py` queues an incident in an
   `agent/monitoring/notifications/outbox.py` for each receiver.
   `agent/monitoring/notifications/election.py` asks the pool whether another agent sends the
   notification.
"""
