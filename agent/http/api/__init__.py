"""The endpoints, one module per API category. `agent.http.api.routes` lists them all."""
