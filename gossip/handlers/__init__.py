"""Runs handlers for the user events of the log, and keeps their progress and outcomes.

An agent's watches and event handlers share this with `Cluster.on_event`, which is carried out by
`gossip.handlers.functions`. It knows no programs, webhooks or configuration.

`agent/events/__init__.py` follows an event until the log releases it to readers. From there, its
path to a handler:

1. Each handler has a reader, `gossip/handlers/event_reader.py`, in an agent and in the library
   alike. The reader takes events from its *backlog*, `gossip/handlers/backlog.py`. For a
   `latest` handler, `gossip/handlers/lookahead.py` reads ahead, and
   `gossip/serf/event_log/latest.py` decides which events are *superseded*.
2. The events are grouped into *runs*, which are executions of the handler.
   `agent/watches/event_watch.py` does that for a watch. `agent/watches/handler_queue.py` does it for
   a Serf event handler, whose reader *delays* events to coalesce them.
   `gossip/handlers/functions.py` does it for `Cluster.on_event`, and also skips damaged,
   repeated and filtered events. An agent's log hides those, but the library's log hides nothing,
   because its subscriptions receive every event.
3. The reader saves its `ReaderState`, the cursor and the unfinished run, in a *progress file*
   (`gossip/handlers/cursors.py`). It saves before the run, so that a handler runs at most once.
   The reader's *high-water marks* (`gossip/handlers/high_water.py`) prevent a second run if the
   log loses an event and fetches it again.
4. `gossip/handlers/runner.py` starts `agent/watches/script.py`, `agent/watches/webhook.py` or
   the function.
5. `gossip/handlers/reporter.py` records how the run ended, and `gossip/handlers/journal.py`
   appends that outcome to the member's *outcomes file*. `gossip/handlers/run_table.py` holds the
   contents of that file.

After a restart, either the progress file or the outcomes file can be out of date. The handler's
*record*, `gossip/handlers/record.py`, reconciles them without I/O. It answers whether the
handler has run an event, and how that run ended. `gossip/handlers/handler_keys.py` lets a
handler find its runs when its progress file is gone. `gossip/handlers/inheritance.py` passes a
removed handler's waiting events to a new one.

`gossip/serf/event_log/__init__.py` follows an outcome back to the sender, as a receipt.

It may import the core, `system/`, `driver/`, `delivery/`, `view/`, `calls/`, `joining/` and
`retained/`.
"""
