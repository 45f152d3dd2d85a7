"""What operators see: the overview, explanations, metrics and the files of the page.

It only reads the agent, and does not know the interfaces that serve it.
"""
