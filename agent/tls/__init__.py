"""TLS between agents and for HTTPS: settings, contexts, and the creation of certificates.

It does not know the connections that use them.
"""
