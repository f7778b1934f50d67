"""Connect the user's imported code to the services of one run."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.contracts.external_system import (
    ClientSettings,
    ExternalSystem,
    NodeAddresses,
    SupportsQueries,
    node_url,
)
from weaklink.harness.contracts.properties import PythonProperty
from weaklink.harness.contracts.python_workload import PythonOperation
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.properties.evaluations import QueryAnswer
from weaklink.harness.properties.functions import EvaluationContext
from weaklink.systems.services.users.api import User
from weaklink.systems.services.users.client import UserClient, UserClientFactory
from weaklink.systems.services.users.property_run import PropertyEvaluator, PropertyTarget
from weaklink.systems.services.users.session import ServiceUrls


class _Application(SupportsQueries, Protocol):
    """What the user's code needs from a `ServicesSystem`."""

    @property
    def nodes(self) -> Sequence[NodeId]: ...
    @property
    def services(self) -> Mapping[str, Sequence[NodeId]]: ...
    @property
    def stub_names(self) -> frozenset[str]: ...
    @property
    def supports(self) -> frozenset[str]: ...
    @property
    def client_settings(self) -> ClientSettings: ...
    def service_of(self, node: NodeId) -> ExternalSystem: ...


class UserCode(Struct, frozen=True):
    """The imported Python code of a plan.

    Attributes:
        user_class: The class of the workload, or `User` itself if the workload is not in Python.
        operations: The operations of that class.
        functions: The function of each Python property, by the name of the property.
        seed: The seed of the run.
    """

    user_class: type[User] = User
    operations: tuple[PythonOperation, ...] = ()
    functions: Mapping[str, Callable[..., Any]] = {}
    seed: int = 0


class PythonRuntime:
    """Opens the clients of a Python workload, and evaluates Python properties.

    Attributes:
        users: The factory of the clients.
    """

    def __init__(self, system: _Application, code: UserCode) -> None:
        self._system, self._functions = system, code.functions
        timeout = system.client_settings.timeout
        self.users = UserClientFactory(code.user_class, code.operations, code.seed, timeout)
        self._evaluators: dict[str, PropertyEvaluator] = {}
        self._client_addresses: NodeAddresses = {}

    async def open_client(self, node: NodeId, addresses: NodeAddresses) -> UserClient:
        """Start a user whose HTTP client connects to `node`."""
        self._client_addresses = addresses
        return await self.users.open(self._find_urls(node, addresses, addresses))

    async def evaluate(
        self, prop: PythonProperty, addresses: NodeAddresses, context: EvaluationContext
    ) -> QueryAnswer:
        """Call a property's function with the fault-free `addresses`."""
        if prop.name not in self._evaluators:
            system = self._system
            urls = self._find_urls(system.nodes[0], addresses, self._client_addresses or addresses)
            target = PropertyTarget(
                system, addresses, urls, self.users, system.supports, system.stub_names
            )
            self._evaluators[prop.name] = PropertyEvaluator(
                prop, self._functions[prop.name], target
            )
        return await self._evaluators[prop.name].evaluate(context)

    def close_evaluators(self) -> None:
        """End the threads of the properties."""
        while self._evaluators:
            self._evaluators.popitem()[1].close()

    def _find_urls(
        self, home: NodeId, addresses: NodeAddresses, http_addresses: NodeAddresses
    ) -> ServiceUrls:
        """Return the URLs for a user that connects to `addresses`.

        Its HTTP client names `http_addresses` in requests, as they are advertised to the nodes,
        because applications validate `Host`.
        """
        system = self._system
        http_addresses = {
            name: replace(node, address=node.advertised_address or node.address)
            for name, node in http_addresses.items()
        }
        listening = {name: node for name, node in addresses.items() if "client" in node.ports}
        detours: dict[tuple[str, int | None], tuple[str, int]] = {
            (http_addresses[name].address, http_addresses[name].ports[port]): (node.address, number)
            for name, node in listening.items()
            for port, number in node.ports.items()
            if http_addresses[name] != node
        }
        base_url = ""
        if home in listening:
            base_url = node_url(system.service_of(home), http_addresses[home])
            if not base_url.startswith(("http://", "https://")):
                base_url = f"http://{http_addresses[home].endpoint('client')}"
        by_node = {name: node_url(system.service_of(name), it) for name, it in listening.items()}
        return ServiceUrls(home, base_url, by_node, system.services, detours)
