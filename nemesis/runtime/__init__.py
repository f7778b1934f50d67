"""Fault injection logic that all drivers share: actions, link rules and triggers.

`target_resolution` turns a target's names into nodes, for faults, triggers, the shell and
`Cluster`. Nodes report their roles, their members, and every event that a trigger names. The
driver's `RoleTracker` writes what is new to the history, and applies the trigger's selection of
nodes.

Each entry of a plan's `nemesis` has at most one pending operation. `NemesisExecutor` decides which
related operations and actions wait, and groups consecutive `SimultaneousAction`s. A driver only
applies them.

`QuorumGuard` or `ChainGuard` skips a disk loss that would destroy the last safe copies of the data.
"""
