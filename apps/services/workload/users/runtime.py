"""Connect the user's imported code to the services of one run."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import Struct

from weaklink.apps.services.properties.evaluations import QueryAnswer
from weaklink.apps.services.properties.functions import EvaluationContext
from weaklink.apps.services.properties.python_declarations import PythonOperation
from weaklink.apps.services.properties.syntax import PythonProperty
from weaklink.apps.services.stubs.system import find_stubs
from weaklink.apps.services.workload.queries import QueryExecutor
from weaklink.apps.services.workload.users.api import User
from weaklink.apps.services.workload.users.client import ScriptedUser, UserClientFactory
from weaklink.apps.services.workload.users.property_run import PropertyEvaluator, PropertyTarget
from weaklink.apps.services.workload.users.session import ServiceUrls
from weaklink.harness.clients.request_outcome import HttpDeclarations
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import node_url
from weaklink.harness.interfaces.external_system import ExternalClient, ObservationCallback
from weaklink.harness.interfaces.node_address import NodeAddresses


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

    Args:
        system: The services.
        code: The user's code.
        queries: Sends the SQL statements and Redis commands of the properties.
        operation_names: The operations of the workload, which need not be in Python.
        declarations: What the workload declares about the responses to its operations.
    """

    def __init__(
        self,
        system: MultiServiceSystem,
        code: UserCode,
        queries: QueryExecutor,
        operation_names: frozenset[str],
        declarations: HttpDeclarations,
    ) -> None:
        self._system = system
        self._functions = code.functions
        self._queries = queries
        self._operation_names = operation_names
        timeout = system.client_settings.timeout
        self._users = UserClientFactory(
            code.user_class, code.operations, code.seed, timeout, declarations
        )
        self.client_settings = self._users.client_settings
        self._evaluators: dict[tuple[str, int], PropertyEvaluator] = {}
        self._client_addresses: NodeAddresses = {}

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Start a user whose HTTP client connects to `node`."""
        self._client_addresses = addresses
        return await self._users.open(self._find_urls(node, addresses, addresses))

    def create_scripted_client(self, addresses: NodeAddresses, variation: int) -> ScriptedUser:
        """Create a `ScriptedClient` of the first node."""
        urls = self._find_urls(self._system.nodes[0], addresses, addresses)
        return ScriptedUser(self._users, urls, variation)

    def list_replicas(self, addresses: NodeAddresses) -> list[NodeId]:
        """Return the nodes to which users send their HTTP requests."""
        system = self._system
        return [
            node
            for node in system.nodes
            if "client" in addresses[node].ports
            and node_url(system.service_of(node), addresses[node]).startswith("http")
        ]

    async def evaluate(
        self,
        prop: PythonProperty,
        addresses: NodeAddresses,
        context: EvaluationContext,
        replica: int = 0,
    ) -> QueryAnswer:
        """Call a property's function with the fault-free `addresses`, at one of the replicas."""
        if (prop.name, replica) not in self._evaluators:
            system = self._system
            urls = self._find_urls(
                system.nodes[replica], addresses, self._client_addresses or addresses
            )
            target = PropertyTarget(
                self._queries,
                addresses,
                urls,
                self._users,
                self._operation_names,
                frozenset(find_stubs(system)),
                replica,
            )
            self._evaluators[prop.name, replica] = PropertyEvaluator(
                prop, self._functions[prop.name], target
            )
        return await self._evaluators[prop.name, replica].evaluate(context)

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
        http_addresses = {name: node.to_advertised() for name, node in http_addresses.items()}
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
        by_node = {
            name: node_url(system.service_of(name), node) for name, node in listening.items()
        }
        return ServiceUrls(home, base_url, by_node, system.services, detours)
