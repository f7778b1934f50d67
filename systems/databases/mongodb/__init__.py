"""The adapter for MongoDB."""
