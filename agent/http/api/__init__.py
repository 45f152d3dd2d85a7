"""The endpoints, one module per API category. `agent.http.app` collects their routes."""
