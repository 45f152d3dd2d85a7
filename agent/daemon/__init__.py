"""The running process: its start, signals, reload and data directory.

It connects the agent to its listeners and watches, and does not know the command line.

The process's memory grows while its histories fill. Most limits count entries, so long names and many
tags take more memory. Failed and departed members have no limit until they are reaped.
The other parts have these limits:

* The event log is full after 4,096 events or ``event_retention``, whichever is later. It holds at most
  ``event_log_size``, and takes about twice that in memory with small events.
* Each pool's flight recorder takes ``record_size`` and two checkpoints.
* The encoded events of streams and of the feed are limited to 4,096 events or pages, and 16 MiB. With
  small events, those of a stream take about 3 MiB, and those of the feed 8 MiB. All readers share them.
* The journal keeps 4,096 member changes per pool, or about 1,400 failures with a return.
* Recent gossip is 512 messages per queue, and Serf's event ring has 512 Lamport times.
* To drop duplicates, 16,384 events from Serf or Consul are kept as a name and a digest of the payload.
  With short names that is 4 MiB, whatever the settings of the event log.
* The senders of events are 16,384 process starts, of which 1,024 may be older than six days.
* Each pool and its snapshot keep 8,192 old failures and 4,096 leaves, for twice the reconnect timeout
  and at least 16 hours. Up to 4,096 older leaves stay for announced absences and their ends.
  ``failures_dropped`` counts the rest.
* The history stores 2 MiB of entries and 512 KiB of event names. That is about 30,000 members that
  join and leave, and 8,000 names. It takes three to five times that size in memory.
* A server keeps 65,536 indexes for blocking queries, of about 200 bytes each. That is about 33,000
  node names, or 22,000 names of services with a check. Deregistered ones count too.

Each open blocking query adds to that, at the server and at the agent that forwards it. So do the
allocator and the code of the features in use.
"""
