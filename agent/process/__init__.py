"""What the system gives a process: child programs, standard output and the file limit.

It knows neither the configuration nor the agent.
"""
