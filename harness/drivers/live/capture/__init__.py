"""Capture the steps and messages of live state machines, and turn them into a recording."""
