"""The endpoints, one module per API category. `agent.http.api.routes` lists them all.

Handlers do not know sockets, or whether a request was forwarded to them.
"""
