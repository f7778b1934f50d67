"""Scenarios: faults that are placed relative to each other, in multiples of the failover time."""
