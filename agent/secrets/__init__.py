"""Finds the secrets in headers, URLs and flags, to keep them out of all output.

It knows neither the configuration nor the definitions that hold them.
"""
