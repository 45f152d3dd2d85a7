"""Consul's ``?filter=`` expressions: parsing, validation and matching.

It does not know the routes, or where the items come from.
"""
