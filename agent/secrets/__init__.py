"""Finds the secrets in headers, URLs, flags and definitions, to keep them out of all output."""
