"""Where the nodes of a live run execute: on this machine, in network namespaces, or on SSH hosts.

Each of these has a package with its `hosts`, which run processes and hold files, and its
`addresses`, which give programs their ports and routes.

`choice.py` decides, without I/O, which hosts and which back end of links a plan gets.
`placement.py` probes the hosts and creates both. `platform.py` adds the addresses, disks and clocks
that programs need. A new kind of hosts is a function that returns a `Platform`.
"""
