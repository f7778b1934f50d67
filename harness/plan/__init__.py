"""Test plans: YAML parsing with source locations, and the Plan struct."""
