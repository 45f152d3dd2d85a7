"""What the system gives a process: child programs, standard output, files and memory.

It knows neither the configuration nor the agent.
"""
