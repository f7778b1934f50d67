"""Where the nodes of a live run execute: on this machine, in network namespaces, or on SSH hosts.

Each of these has a package with its `hosts`, which run processes and hold files, and its
`addresses`, which give programs their ports and routes.
"""
