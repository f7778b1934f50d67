"""Hosts on which a run's processes execute: local, network namespace or SSH."""
