"""The commands and their options.

The docstrings and option descriptions here are the text of `--help` and of the CLI reference.
Each command imports its implementation from `cli.commands` when it is called, so that it loads
only what it needs.
"""
