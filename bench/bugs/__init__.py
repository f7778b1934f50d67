"""Seeded bugs in the bundled systems and recipes, and the search that measures their detection."""
