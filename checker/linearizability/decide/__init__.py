"""Selects an algorithm for each key, and schedules the keys over time and processes."""
