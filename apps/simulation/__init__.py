"""Deterministic simulation of real processes."""
