"""Kernels: what would take Python too long (see checker/compiled.py)."""
