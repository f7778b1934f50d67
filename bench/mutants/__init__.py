"""Measure how quickly `weaklink fuzz` finds mechanically generated bugs."""
