"""gRPC clients, which perform each operation as one or more templated calls.

As with HTTP, no status alone shows that a call had no effect. Only a call for which there was no
connection fails without a declaration in the plan.

This module can be imported without the extra `grpc`. The other `grpc_` modules that need it are
imported when the first call is made.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from itertools import count
from typing import TYPE_CHECKING, Any

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.json_path import PathNotFoundError
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.base.request_trace import trace_request, trace_response
from weaklink.harness.clients.declarations import OutcomeDeclarations, describe_response
from weaklink.harness.clients.grpc_status import HTTP_EQUIVALENTS
from weaklink.harness.clients.outcome import DefiniteFailureError, IndeterminateError
from weaklink.harness.clients.request_rendering import (
    READ_OPERATIONS,
    check_placeholders,
    pair_with_paths,
    render_text,
    render_value,
)
from weaklink.harness.clients.requests import GrpcRequest, ResponseCondition
from weaklink.harness.clients.response import DeclaredOutcome, ServiceResponse, check_paths
from weaklink.harness.clients.template_client import Reply, TemplateClient
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.external_system import ExternalClient
from weaklink.harness.interfaces.node_address import NodeAddress

if TYPE_CHECKING:
    from weaklink.harness.clients.grpc_schema import GrpcSchema
    from weaklink.harness.clients.grpc_transport import NodeGrpcConnection

# Returns the program's methods, for which it may have to ask the given node.
SchemaLoader = Callable[[NodeAddress], Awaitable["GrpcSchema"]]
# A whole message is never the value that one of these returns.
_VALUE_OPERATIONS = READ_OPERATIONS | {"dequeue", "receive", "drain"}


class GrpcResponse(ServiceResponse, frozen=True):
    """A message, a list of streamed messages, or the text of an error.

    Attributes:
        status_name: The gRPC status. `status` is its equivalent in HTTP.
    """

    status_name: str = "OK"

    @property
    def is_ok(self) -> bool:
        """Whether gRPC reports a success."""
        return self.status_name == "OK"

    @property
    def written_status(self) -> str:
        """The status, as a plan writes it."""
        return self.status_name

    def is_covered_by(self, condition: ResponseCondition) -> bool:
        """Return whether a condition is tested on a response with this status.

        An error has no fields, which must not be mistaken for fields that are null.
        """
        if condition.status:
            return self.status_name in condition.status
        return self.is_ok or not condition.path


async def send_call(
    connection: NodeGrpcConnection,
    schema: GrpcSchema,
    request: GrpcRequest,
    placeholders: Mapping[str, Any],
    common_headers: Mapping[str, str],
    *,
    is_traced: bool = False,
) -> GrpcResponse:
    """Fill in a call, send it once, and decode the response.

    With `is_traced`, a smoke run shows the call as a part of the current operation.

    Raises:
        DefiniteFailureError: If the call was not sent.
        OSError: If the connection was lost.
    """
    from weaklink.harness.clients.grpc_messages import decode_message, encode_message
    from weaklink.harness.clients.grpc_transport import NotConnectedError, to_metadata

    method = schema.find_method(request.call)
    fields = render_value(dict(request.message), placeholders)
    headers = {name: render_text(text, {}) for name, text in common_headers.items()}
    headers |= {name: render_text(text, placeholders) for name, text in request.headers.items()}
    if is_traced:
        trace_request(method.path, fields)
    try:
        data = encode_message(method.request_type, fields)
        metadata = to_metadata(headers)
    except OptionError as error:
        problem = f"cannot send {request.call}: {error}"
        raise DefiniteFailureError("unavailable", problem) from None
    try:
        result = await connection.call(
            method.path, data, metadata, returns_stream=method.returns_stream
        )
    except NotConnectedError as error:
        raise DefiniteFailureError("unavailable", str(error)) from None

    body: Any = result.details
    if result.status == "OK":
        messages = [decode_message(method.response_type, data) for data in result.messages]
        body = messages if method.returns_stream else messages[0]
    if is_traced:
        trace_response(result.status, body)
    status = HTTP_EQUIVALENTS[result.status]
    return GrpcResponse(body, status=status, headers=result.metadata, status_name=result.status)


def check_grpc_requests(
    path: OptionPath, requests: GrpcRequest | list[GrpcRequest], f: str, names: Collection[str]
) -> Iterator[OptionError]:
    """Yield an error for each unknown placeholder or invalid path in the calls of operation `f`."""
    calls = pair_with_paths(path, requests)
    for call_path, request in calls:
        for key in ("message", "headers", "expect"):
            yield from check_placeholders((*call_path, key), getattr(request, key), names)
        yield from check_paths(call_path, request, names)
        names = [*names, *request.capture]
        returns_value = f in _VALUE_OPERATIONS and request is calls[-1][1]
        if (returns_value or request.expect) and not request.value_path:
            message = "required, to say which field of the response has the value"
            yield OptionError((*call_path, "value_path"), message, OptionCode.MISSING_KEY)


class GrpcClientFactory:
    """Creates gRPC clients from templates of calls.

    Attributes:
        requests: The calls of each operation, in order.
        headers: Metadata for all calls.
        resolve_node: Looks up a node by name.
        declarations: What the responses to all calls mean.
    """

    def __init__(
        self,
        requests: Mapping[str, GrpcRequest | list[GrpcRequest]],
        load_schema: SchemaLoader,
        headers: Mapping[str, str],
        resolve_node: Callable[[str], NodeAddress | None],
        declarations: OutcomeDeclarations,
    ) -> None:
        self.supports = frozenset(requests)
        self.read_operations = self.supports & READ_OPERATIONS
        self.requests = {
            f: spec if isinstance(spec, list) else [spec] for f, spec in requests.items()
        }
        self.headers = headers
        self.resolve_node = resolve_node
        self.request_ids = count(1)
        self.declarations = declarations
        self._load_schema = load_schema

    async def open(self, node: NodeAddress) -> ExternalClient:
        """Return a client that has a separate connection to `node`."""
        return GrpcTemplateClient(self, node, await self._load_schema(node))


class GrpcTemplateClient(TemplateClient[GrpcRequest, Reply]):
    """A client that sends templated gRPC calls to one node."""

    def __init__(self, factory: GrpcClientFactory, node: NodeAddress, schema: GrpcSchema) -> None:
        super().__init__(factory.requests, factory.declarations, factory.request_ids)
        self._factory = factory
        self._node = node
        self._schema = schema
        self._connections: dict[NodeId, NodeGrpcConnection] = {}

    async def _send(
        self, template: GrpcRequest, placeholders: Mapping[str, Any], decides: Op | None = None
    ) -> Reply:
        node = self._node
        if template.node:
            node = self._factory.resolve_node(template.node) or node
        response = await send_call(
            self._get_connection(node),
            self._schema,
            template,
            placeholders,
            self._factory.headers,
            is_traced=True,
        )
        outcome = self._classify(template, response, decides, is_success=response.is_ok)
        if outcome is None:
            raise IndeterminateError(*describe_response(response, is_definite=False))
        return Reply(node, response, outcome is DeclaredOutcome.NOT_FOUND)

    def _get_connection(self, node: NodeAddress) -> NodeGrpcConnection:
        from weaklink.harness.clients.grpc_transport import NodeGrpcConnection

        if node.name not in self._connections:
            self._connections[node.name] = NodeGrpcConnection(node)
        return self._connections[node.name]

    def _select(
        self, request: GrpcRequest, path: str, placeholders: Mapping[str, Any], reply: Reply
    ) -> Any:
        path = render_text(path, placeholders)
        if reply.not_found:
            return reply.parsed.select_header(path)
        try:
            return reply.parsed.select(path)
        except PathNotFoundError:
            if reply.parsed.written_status in request.not_found_on:
                return None
            raise InfrastructureError(
                f"{path!r} is missing from the response to {request.call}: "
                f"{reply.parsed.excerpt()}; if that means no value, add `not_found_on: OK`",
                code=ErrorCode.INVALID_RESPONSE,
            ) from None

    async def close(self) -> None:
        for connection in self._connections.values():
            await connection.aclose()
