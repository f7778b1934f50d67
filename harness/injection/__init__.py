"""Fault injection logic that all drivers share: actions, link rules and triggers."""
