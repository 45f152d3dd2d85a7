"""Durable consumers of the feed. A consumer is a handler that runs elsewhere, in an HTTP client.

It has what every handler has: a progress file, a record of runs, and lines in the member's journal
(`gossip.handlers`). So receipts, reports and rollouts need not know it. It differs in one rule: a
run begins when its event arrives, ends with the client's acknowledgement, and outlasts any restart.

1. `agent/watches/consumers/intake.py` reads each new entry of the log once, for all consumers.
2. `agent/watches/consumers/consumer.py` keeps the entries that wait for one of them.
3. `agent/http/consumer_reader.py` shows those in the feed, and `agent/http/api/consumers.py` takes
   the acknowledgement.
4. `agent/watches/consumers/registry.py` creates, loads and deletes the consumers of an agent.
"""
