"""Algorithms that decide a key without a search, and name what contradicts what."""
