"""Searches: series of runs that look for failures, shrink them, or test a plan."""
