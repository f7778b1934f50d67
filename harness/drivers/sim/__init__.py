"""Deterministic simulation of systems that are written as state machines."""
