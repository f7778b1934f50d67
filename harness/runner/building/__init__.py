"""Validate a plan, and construct the components that it names."""
