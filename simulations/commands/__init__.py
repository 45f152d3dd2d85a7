"""The subcommands of ``python -m simulations``: their arguments and output.

They must not know `simulations.__main__`, and no other folder may know them.

Each module has ``add_to(commands)``, which adds its parsers and sets ``do`` to a function that
takes the parsed options and returns the exit status. `simulations.__main__` lists the modules.
"""
