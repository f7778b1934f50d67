"""Repeat the run of a guest, stop it at a chosen time, or pack it into a bundle."""
