"""The commands of `weaklink`, one a file; harness/cli/main.py has their options and exit codes."""
