"""The `weaklink` command-line interface. `main` defines the options of each command."""
