"""Decode the requests between services, and inject faults into single requests."""
