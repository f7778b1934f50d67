"""Child processes on one machine: their environment, their control pipes, and their end.

A reaper process kills the nodes and removes temporary files when the controller's pipe closes, even
after SIGKILL. The agent of an SSH host has its own reaper.
"""
