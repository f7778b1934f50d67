"""Prepare and try a user's application. Plans of bundled systems need none of this."""
