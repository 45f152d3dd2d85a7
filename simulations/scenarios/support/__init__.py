"""What the experiments share: theory, switches, slow nodes and recording."""
