"""Planted bugs: systems and recipes with one thing changed, for `python -m bench.bugs` to find."""
