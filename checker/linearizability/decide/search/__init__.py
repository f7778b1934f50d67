"""General search algorithms that look for a linearization of a key's operations."""
