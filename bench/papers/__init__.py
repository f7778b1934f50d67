"""Experiments that test the claims of papers and lectures against the bundled systems."""
