"""What the harness knows about the system `compose` before it reads the Compose file."""

from collections.abc import Mapping

from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.systems import SystemTraits


class ComposeTraits(SystemTraits):
    """The traits of a system whose nodes come from a Compose file, and not from the plan."""

    def get_factory_arguments(self, spec: SystemSpec) -> Mapping[str, object]:
        """Add the workload's options, because its command may need a container."""
        return {**super().get_factory_arguments(spec), "workload": spec.workload_options}

    def list_declared_services(self, options: Mapping[str, object]) -> None:
        """Return None, because a plan names only the services that it changes."""
        return None

    def describe_size(self, nodes: int) -> str:
        """Omit the plan's number of nodes, which does not apply."""
        return "in containers"


COMPOSE_TRAITS = ComposeTraits(has_services=True, runs_project_files=True, named_after_program=True)
