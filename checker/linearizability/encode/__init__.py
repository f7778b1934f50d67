"""Encodes a history as the per-key operation tables on which the algorithms work."""
