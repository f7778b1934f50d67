"""Sweeps of applications that other people wrote. See README.md."""
