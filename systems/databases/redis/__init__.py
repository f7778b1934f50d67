"""The adapters for Redis and Valkey."""
