"""Check runners: one module per kind of check, selected by `agent.check_runners.runners`.

They report results, and do not know the catalog or the registrations.
"""
