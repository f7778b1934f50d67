"""Show what happened to the order or job that violates a property."""
