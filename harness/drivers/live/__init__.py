"""The live driver, which runs each node as a process with real sockets, files and signals.

`driver.py` executes the interpreter's commands. It sends operations to `client_pool.py`, and the
nemesis's actions to the cluster that `cluster_factory.py` creates.

- `nodes/` has what all clusters share: the lifecycle of processes, and the record of their exits.
- `state_machines/` and `programs/` have the cluster for each kind of system.
- `platforms/` says where nodes run, and which addresses they have there.
- `links/`, `disks/` and `clocks/` have the back ends that inject each kind of fault.
- `processes/` and `native/` support these: process trees, control pipes and the C libraries.

Programs run on a `Platform`, which is composed of hosts, addresses, links, disks and clocks. The
pure `choose_platform` picks the hosts and the links, and tells `validate` and `fuzz` which faults
are possible. When a node exits, the driver only records the facts. checker/run/exits.py decides
whether that was a crash, during the run and again in `weaklink check`.
"""
