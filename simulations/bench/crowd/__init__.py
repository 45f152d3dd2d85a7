"""One real agent in a large pool, whose other members are all played by this process."""
