"""Runs scenarios and renders results as text tables, Markdown, HTML, JSON and plots.

It must not know any particular scenario, experiment or benchmark.
"""
