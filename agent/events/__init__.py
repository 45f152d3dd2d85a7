"""The agent's user events: fires them, filters them, lists the recent ones, and coalesces bursts.

It does not know who reads them. `gossip.serf.event_log` defines the words.

Gossip is fast, but it may lose, repeat or reorder an event. So the sender gives each event a
sequence number, by which a member sees a gap. Every member keeps a log, from which others fill
their gaps even if the sender has died.

The path of a user event, with the numbers of the steps below:

    the sender                    each member                          any other member

    1 PUT /v1/event/fire
           |
           v             gossip                          on a gap
    2 sequence number ----------> 3 put in order <-------------------> 4 pull from its log
                                        |
                                        v
                                  5 append to the log
                                        |
                                        v
                                  6 write to disk ---> 7 event list, streams
                                        |
                                        v
                                  8 the handler's reader
                                        |
                          asks          v
    10 collect receipts --------> 9 save the position, run, store the outcome
           |
           v
    11 HTTP response

1. At the sender, `agent/http/api/fire.py` parses `PUT /v1/event/fire/NAME`, and
   `agent/events/firing.py` carries it out, with the members that `agent/events/selection.py`
   selects. `agent/events/sending.py` encodes the event in Consul's format, unless the log already
   has its ID. `gossip/api/firing.py` limits the rate and calls the core.
2. `gossip/serf/user_events/user_events.py` adds a *stamp* (`gossip/wire/user_event.py`): the ID of
   this process's *series* of events, and the event's sequence number in it. Stored and public names
   call a series `run`. The event is gossiped, and takes the next steps here too.
3. At each member, the same module passes it to `gossip/serf/event_log/ordering.py`. If its number
   follows the *head*, the last one of that series (`gossip/serf/event_log/runs.py`), it is
   *delivered* to the log. If earlier ones are missing, it is *held*. Events of Serf and Consul have
   no stamp; `gossip/serf/user_events/ring.py` and `gossip/serf/event_log/twins.py` drop their
   duplicates. `gossip/serf/user_events/neighbors.py` forwards it to a few fixed members, which saves
   packets. That is safe only if every member can fetch a lost copy. Otherwise, and in a burst, events
   go to the broadcast queue.
4. `gossip/serf/event_log/pulls.py` fetches missing events from another member's
   `gossip/serf/event_log/answers.py`. Acks and push/pulls carry a hash of all heads, which reveals
   a missed last event. `gossip/serf/event_log/holes.py` says when to give up and log a *notice*
   instead.
5. `gossip/serf/event_log/log.py` appends the event to `gossip/serf/event_log/entries.py`. It first
   asks `agent/events/screening.py` whether the event is internal, damaged, a repeat or for other
   agents. Such an event is *hidden*: other members can fetch it, but no reader gets it. An event
   for tags that Serf's RPC may still set is not hidden, but held by `agent/events/late_tags.py`.
6. The event is *withheld* from readers while `gossip/driver/event_log_file.py` writes it, in the
   format of `gossip/serf/event_log/stored.py`. Then `gossip/api/publishing.py` *releases* it to
   `gossip/api/event_feed.py`, where each reader has a *cursor*, and pushes it to subscriptions
   without one. `agent/http/api/event_feed.py` is such a reader. The write runs in a thread, because
   a stalled disk must not delay the answers to probes.
7. `agent/events/user_events.py` copies released events to the buffer behind `/v1/event/list` and
   the HTTP streams. While nobody reads events, an agent's write is *put off* for up to a second,
   together with the snapshot's, and so is the release. A route that shows events therefore first
   forces the write (`EventFeed.stored`), and forbids putting off further ones while its client
   waits (`EventFeed.awaited`). Handlers and the log level `debug` count as readers too.
8. Each handler has a reader, `gossip/api/handlers/event_reader.py`, in an agent and in the library
   alike. It takes events from its *backlog*, `gossip/api/handlers/backlog.py`.
   `agent/watches/event_watch.py` groups a watch's events into *runs*, which are executions of the
   handler. `agent/watches/handler_queue.py` does so for a Serf event handler, whose reader *delays*
   events to coalesce them. For a `latest` handler, `gossip/api/handlers/lookahead.py` reads ahead,
   and `gossip/serf/event_log/latest.py` says which events are *superseded*.
   `gossip/api/handlers/functions.py` makes the runs for `Cluster.on_event`. The library hides
   nothing in step 5, because its subscriptions get every event. So this file skips the damaged,
   repeated and filtered ones itself.
9. The reader saves its `ReaderState`, the cursor and the unfinished run, in a *progress file*
   (`gossip/api/handlers/cursors.py`). Its *high-water marks* (`gossip/api/handlers/high_water.py`)
   prevent a second run if the log loses an event and fetches it again.
   `gossip/api/handlers/runner.py` starts `agent/watches/script.py`, `agent/watches/webhook.py` or
   the function. `gossip/api/handlers/reporter.py` notes how the run ended, and
   `gossip/api/handlers/journal.py` appends that to the member's *outcomes file*, whose contents are
   in `gossip/api/handlers/run_table.py`. Either file can be behind after a restart. The handler's
   *record*, `gossip/api/handlers/record.py`, reconciles them without I/O, and answers whether the
   handler has run an event, and how that ended. `gossip/api/handlers/handler_keys.py` lets a
   handler find its runs when its progress file is gone.
10. With `?receipts`, the sender's `gossip/serf/event_log/receipts.py` asks each member until its
    receipt is final. There, `gossip/serf/event_log/log.py` finds the event and asks
    `agent/events/screening.py`, which gets the handlers' outcomes from `agent/watches/watcher.py`.
    In an application it asks `gossip/api/handlers/functions.py`. Both ask the records of step 9.
11. `gossip/serf/event_log/verdict.py` decides whether the receipts are complete, and
    `agent/http/api/fire.py` replies.

Readers get an event only after the write, because otherwise a member that is killed would fetch it
again and show it twice. A reader saves its position before the run, so that a handler runs at most
once. The sender asks for receipts, so an event that needs none causes no replies.
"""
