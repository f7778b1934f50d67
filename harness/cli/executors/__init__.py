"""Executors that distribute runs over several machines."""
