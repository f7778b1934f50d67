"""The live driver, which runs each node as a process with real sockets, files and signals.

A node runs on a `Host`: the local machine, a network namespace, or an SSH host. Each kind of system
has a `LiveCluster` subclass and a `NodeLauncher`, and one `NodeSupervisor` manages the lifecycle of
the processes. Before it kills a node that hangs, the driver appends the node's stacks to its log
(`hosts.stack_dump`).

A clock fault is a write to a file that the node has mapped. An external program reads it through a
preloaded library, or through its vDSO, which `vdso_clock` redirects before the program's first
instruction.

Faults that need the cluster's cooperation send a `RunAdminOp`. A bundled system's client performs
it. For a program, `ClusterAdministrator` calls the adapter, retries, and verifies the effect.
"""
