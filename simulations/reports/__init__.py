"""Runs scenarios and renders their results as Markdown, HTML, JSON and plots."""
