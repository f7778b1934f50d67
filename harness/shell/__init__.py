"""Command parsing, output formatting and session state for `weaklink shell`, without I/O."""
