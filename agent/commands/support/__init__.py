"""What the commands share: their base class, the HTTP client, arguments and output."""
