"""Deciding keys: which algorithm gets a key, in which order, and in which process."""
