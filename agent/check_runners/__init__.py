"""Check runners: one module per kind of check, selected by `agent.check_runners.runners`."""
