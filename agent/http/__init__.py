"""The HTTP interface, one module per category of Consul's API.

This package does not know the process that starts it, nor how the store saves its data.

The path of a request, for `PUT /v1/kv/a` at a client agent:

1. `agent/http/gate.py` limits connections and enforces deadlines; `agent/http/watchers.py` limits
   blocking queries, and `agent/http/crowds.py` spreads their work over iterations of the event loop.
   For HTTPS, `agent/http/https_port.py` adds TLS behind the gate, and `agent/http/handshakes.py`
   paces the handshakes. `agent/net/tls.py` makes every TLS context, for servers and clients.
   `agent/http/protocol.py` parses, and `agent/http/app.py` passes the request to
   `agent/http/dispatcher.py`.
2. The dispatcher finds the route (`agent/http/routing.py`) and checks the host name and the caller
   (`agent/http/guard.py`).
3. This route needs the leader, so `agent/forward/forwarder.py` sends the request there. The
   server's `agent/http/forward_listener.py` passes it to its dispatcher. Local routes skip this
   step.
4. `agent/http/access.py` checks the token and runs the handler in `agent/http/api/kv.py`. A
   write continues if its client hangs up (`agent/http/hangup.py`).
5. `agent/store/store.py` queues the write. A thread applies `agent/store/rules/keys.py` and commits
   in `agent/store/sqlite.py`. With etcd, `agent/store/etcd/engine.py` runs the same rules and
   commits there.
6. The store updates its mirrors, which serve reads, and wakes blocking queries through
   `agent/store/watch.py`.
7. `agent/http/answers.py` renders the reply, and `agent/http/sending.py` writes it.
"""
