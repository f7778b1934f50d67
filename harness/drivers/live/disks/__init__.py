"""Disks of live nodes: how they are written, and what goes wrong with them."""
