"""Everything that this package adds to the harness; see harness/base/extensions.py.

Every process of Weaklink loads this module, so it must import nothing.
"""

# Commands and the Python API


# Plans and their components

WORKLOADS = {
    "operations": "weaklink.apps.services.workload.generator:build_custom_workload",
    "command": "weaklink.apps.services.workload.command:build_command_workload",
}
FAULTS = {
    "http": "weaklink.apps.intercept.http_fault:http_fault",
    "step": "weaklink.apps.intercept.step_fault:step_fault",
}

# Drivers and back ends

BACKENDS = {
    "containers": "weaklink.apps.compose.containers.cluster:ContainerCluster",
    "simulated": "weaklink.apps.simulation.backend.cluster:SimulatedProcessCluster",
}

# Connections


# Results, reports and searches
