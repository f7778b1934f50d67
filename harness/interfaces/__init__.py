"""What systems, workloads and drivers implement and declare.

- `system` has what all systems share. `state_machine`, `external_system` and `stdio_node` have the
  three kinds of system.
- `workload` and `service_check` describe what clients do.
- `driver` and `driver_kind` describe what executes a run.

The interfaces of faults and checkers are in nemesis/actions.py and checker/interface.py.

An adapter for an external system implements `launch` and `open_client`. Everything else is an
optional protocol, such as `SupportsMembership`.
"""
