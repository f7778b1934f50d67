"""What the harness knows about the system `compose` before it reads the Compose file."""

from weaklink.systems import SystemTraits

COMPOSE_TRAITS = SystemTraits(
    has_services=True,
    takes_workload=True,  # The scenario's command may be one of the project's containers.
    discovers_nodes=True,
    size_description="in containers",
    runs_project_files=True,
    named_after_program=True,
)
