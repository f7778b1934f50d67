"""Test plans: YAML parsing with source locations, deprecated names, and the Plan struct."""
