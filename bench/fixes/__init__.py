"""Measure the way from a rare failure to a verified fix. See README.md."""
