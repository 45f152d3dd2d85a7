"""The OpenAPI description of the routes of events and membership."""
