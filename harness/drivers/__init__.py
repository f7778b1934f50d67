"""Drivers, which execute a test: in simulation or with real processes."""
