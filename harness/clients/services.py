"""What a workload knows about a system of services: their names, protocols and addresses."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Awaitable, Callable, Collection, Mapping

from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.clients.requests import RequestKind, ServiceRequest
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses


class CommandResult(Struct, frozen=True):
    """The exit status and the output of a command that has ended."""

    program: str
    exit_status: int
    stdout: str
    stderr: str

    def to_error(self) -> InfrastructureError:
        """Return the error that reports a nonzero exit status."""
        output = truncate_middle(f"{self.stdout}\n{self.stderr}".strip())
        return InfrastructureError(
            f"{self.program} exited with code {self.exit_status}: {output}",
            code=ErrorCode.COMMAND_FAILED,
            program=self.program,
            exit_status=self.exit_status,
            output=output,
        )


class RequestTarget(Struct, frozen=True):
    """The destination of a request.

    Attributes:
        node: The node's address.
        url: The node's URL, which may include a password.
        capture_command: Runs a command in the node's directory and environment.
    """

    node: NodeAddress
    url: str
    capture_command: Callable[[list[str]], Awaitable[CommandResult]]


class AuxiliarySystem(ExternalSystem):
    """The adapter of a service that is not under test, and gets only the requests that name it.

    Attributes:
        request_kinds: The protocols that it accepts.
        placeholder_names: The placeholders that it adds for other services, besides its URL.
    """

    request_kinds: Collection[RequestKind] = ()
    placeholder_names: Collection[str] = ()


class MultiServiceSystem(ExternalSystem):
    """A system of services, to which a workload can send its own requests.

    Attributes:
        auxiliaries: The auxiliary services, by name.
        placeholder_names: The keys of `url_placeholders`, which are known before the addresses.
        auxiliary_placeholders: The values of the auxiliaries' placeholders, set by the driver.
    """

    auxiliaries: Mapping[str, AuxiliarySystem]
    placeholder_names: Collection[str]
    auxiliary_placeholders: Mapping[str, str] = {}

    @abstractmethod
    def assign_clients(self, service: str = "", *, uses_builtin_clients: bool = True) -> None:
        """Make the nodes of one service the system's `nodes`, and all others its `managers`.

        Args:
            service: The service that clients connect to. The default is a program with a `client`.
            uses_builtin_clients: False if the workload has its own clients. The system then
                supports no built-in operations, and creates no tables for them.

        Raises:
            OptionError: If there is no such service.
        """

    @abstractmethod
    def find_front_end(self) -> str:
        """Return the service that the application's users most likely connect to."""

    @abstractmethod
    def route_request(self, request: ServiceRequest) -> str:
        """Return the name of the service that should receive `request`, or raise OptionError."""

    @abstractmethod
    def resolve_target(
        self, request: ServiceRequest, addresses: NodeAddresses, node_index: int = 0
    ) -> RequestTarget:
        """Return the node that should receive a request whose `service` is filled in."""
