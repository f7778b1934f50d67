"""The `weaklink` command-line interface. `definitions` has the options of each command.

This package only parses arguments and prints. It imports no driver, component or process library.

Imports dominate the time of a short command. Each command therefore imports its implementation when
it is called, and systems, workloads and faults are registered by their import paths.
tests/integration/cli/test_imports.py lists what each command must not import.
"""
