"""TLS between agents: settings, contexts, and the creation of certificates."""
