"""What operators see: changes with their reasons, agreement, metrics and the status page."""
