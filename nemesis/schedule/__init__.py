"""Decide when each fault of a plan starts and ends. Start with `package`."""
