"""Hosts on which a run's processes execute: local, network namespace or SSH.

Paramiko connects to an SSH host and starts one agent there, through sudo if the plan asks for it.
`ssh -G` evaluates the user's configuration, and `ssh_known_hosts` decides whether a host key is
trusted. A `RemoteHost` differs from other hosts in two ways: the controller reaches it at a public
address that nodes do not use, and the node's files are copied below its upload directory.

A reaper process kills the nodes and removes temporary files when the controller's pipe closes, even
after SIGKILL. The agent of an SSH host has its own reaper.
"""
