"""Connect a plan's operations and properties to the services of its system."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Any

from weaklink.apps.plan_sections import is_user_class
from weaklink.apps.services.properties.syntax import Property
from weaklink.apps.services.stubs.calls import StubCall
from weaklink.apps.services.workload.login import LoginStep
from weaklink.apps.services.workload.operations import OperationClients, route_operations
from weaklink.apps.services.workload.poller import PropertyPoller, RunClock
from weaklink.apps.services.workload.queries import QueryExecutor
from weaklink.apps.services.workload.scripts import ScriptedClient
from weaklink.apps.services.workload_options import parse_declarations
from weaklink.harness.base.options import OptionError, collect_errors, raise_errors
from weaklink.harness.clients.request_outcome import UNDECLARED
from weaklink.harness.clients.requests import RequestKind
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.interfaces.external_system import ClientProvider, ObservationCallback
from weaklink.harness.interfaces.node_address import NodeAddresses

if TYPE_CHECKING:
    from weaklink.apps.services.workload.users.runtime import PythonRuntime, UserCode


def select_client_service(system: MultiServiceSystem, options: Mapping[str, Any]) -> None:
    """Assign the clients to the service that a workload's `options` name or imply.

    Raises:
        OptionErrors: With paths relative to the workload.
    """
    service = str(options.get("service") or "")
    errors: list[OptionError] = []
    with collect_errors(errors):
        system.assign_clients(service)
    with collect_errors(errors):
        requests = list(chain.from_iterable(route_operations(system, options).requests.values()))
    raise_errors(errors)
    if requests:
        receivers = (request.service for request in requests if request.kind is not RequestKind.RUN)
        system.assign_clients(service or next(receivers, ""), uses_builtin_clients=False)
    elif "command" in options or is_user_class(options.get("name", "")):
        system.assign_clients(service or system.find_front_end(), uses_builtin_clients=False)


class ApplicationWorkload:
    """The clients and queries of one run against a system of services.

    Args:
        system: The services, after `select_client_service`.
        options: The options of the plan's workload.
        code: The plan's Python code, if it has any.

    Attributes:
        clients: Opens the clients. For a built-in workload, this is the system.
    """

    def __init__(
        self, system: MultiServiceSystem, options: Mapping[str, Any], code: UserCode | None
    ) -> None:
        requests, login_template, headers = route_operations(system, options)
        login = LoginStep(system, login_template)
        has_custom_operations = requests or (code and code.operations)
        declarations = parse_declarations(options) if has_custom_operations else UNDECLARED
        self.clients: ClientProvider = (
            OperationClients(system, requests, login, declarations) if requests else system
        )
        self._queries = QueryExecutor(system, login, headers, declarations.ok_on)
        self._python: PythonRuntime | None = None
        if code:
            from weaklink.apps.services.workload.users import runtime

            names = (
                [operation.name for operation in code.operations]
                or list(requests)
                or list(system.supports)
            )
            self._python = runtime.PythonRuntime(
                system, code, self._queries, frozenset(names), declarations
            )
            if code.operations:
                self.clients = self._python

    def create_scripted_client(self, addresses: NodeAddresses, variation: int) -> ScriptedClient:
        """Create a client for one script of a sweep. The workload must have custom operations."""
        provider = self.clients if isinstance(self.clients, OperationClients) else self._python
        assert provider is not None
        return provider.create_scripted_client(addresses, variation)

    def create_poller(
        self,
        properties: Sequence[Property],
        addresses: NodeAddresses,
        clock: RunClock,
        on_observation: ObservationCallback,
        stub_calls: Sequence[StubCall],
    ) -> PropertyPoller:
        """Create the poller of `properties`.

        Args:
            properties: The plan's properties.
            addresses: Node addresses that bypass all injected faults.
            clock: The clock of the run.
            on_observation: Records an entry in the history.
            stub_calls: The calls that stub services have received. The cluster appends to it.
        """
        return PropertyPoller(
            properties, self._queries, addresses, clock, on_observation, stub_calls, self._python
        )
