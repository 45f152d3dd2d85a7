"""The subcommands of ``python -m simulations``.

Each module has ``add_to(commands)``, which adds its parsers and sets ``do`` to a function that
takes the parsed options and returns the exit status. `simulations.__main__` lists the modules.
"""
