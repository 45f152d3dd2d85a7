"""Consul's ``?filter=`` expressions: parsing, validation and matching."""
