"""Checkpoints: copies of a cluster's state, from which the runs of a sweep start."""
