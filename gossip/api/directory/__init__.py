"""Whose files a member starts with. `owner` has the rules, and `directory` applies them."""
