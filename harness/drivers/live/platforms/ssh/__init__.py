"""Nodes on remote hosts.

Paramiko connects to an SSH host and starts one agent there, through sudo if the plan asks for it.
`ssh -G` evaluates the user's configuration, and `known_hosts` decides whether a host key is
trusted. A `RemoteHost` differs from other hosts in two ways: the controller reaches it at a public
address that nodes do not use, and the node's files are copied below its upload directory.
"""
