"""Determine what a host supports, for `weaklink doctor`."""
