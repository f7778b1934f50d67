"""What the HTTP and gRPC clients share: an operation's requests, its outcome and its value."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Generic, TypeVar

from msgspec import Struct

from weaklink.harness.clients.declarations import OutcomeDeclarations, describe_response
from weaklink.harness.clients.outcome import (
    MISMATCH_CODES,
    NEEDS_TARGET,
    DeclaredFailureError,
    raise_if_rejected,
)
from weaklink.harness.clients.request_list import send_in_order
from weaklink.harness.clients.request_outcome import is_served_status
from weaklink.harness.clients.request_rendering import (
    READ_OPERATIONS,
    SETTLE_OPERATIONS,
    TAKE_OPERATIONS,
    op_placeholders,
    render_text,
)
from weaklink.harness.clients.requests import CONDITION_KEYS, TemplateRequest
from weaklink.harness.clients.response import (
    DeclaredOutcome,
    ServiceResponse,
    classify_response,
    register_if_credential,
)
from weaklink.harness.history.op import Op, ok
from weaklink.harness.interfaces.node_address import NodeAddress

# For servers that recognize a repeated request. Both start at 1, because 0 often means "none".
IDENTITY_PLACEHOLDERS = ("client_id", "request_id")
_ERROR_STATUSES = range(400, 600)


class Reply(Struct, frozen=True):
    """A response that is a success or means "not found", and the node that sent it."""

    node: NodeAddress
    parsed: ServiceResponse
    not_found: bool


RequestT = TypeVar("RequestT", bound=TemplateRequest)
ReplyT = TypeVar("ReplyT", bound=Reply)


class TemplateClient(ABC, Generic[RequestT, ReplyT]):
    """A client that performs each operation as one or more templated requests.

    Args:
        requests: The requests of each operation, in order.
        declarations: What the responses to all requests mean.
        request_ids: The increasing numbers of operations, which all clients of a system share.
    """

    def __init__(
        self,
        requests: Mapping[str, Sequence[RequestT]],
        declarations: OutcomeDeclarations,
        request_ids: Iterator[int],
    ) -> None:
        self._requests = requests
        self._request_ids = request_ids
        self._declarations = declarations
        self._receipt: dict[str, Any] = {}

    @abstractmethod
    async def _send(
        self, template: RequestT, placeholders: Mapping[str, Any], decides: Op | None = None
    ) -> ReplyT:
        """Send one request. `decides` is the operation, if this is its last request.

        Raises:
            DefiniteFailureError: If the request was rejected or not sent.
            IndeterminateError: If the response leaves the outcome unknown.
            OSError: If the connection was lost.
        """

    @abstractmethod
    def _select(
        self, request: RequestT, path: str, placeholders: Mapping[str, Any], reply: ReplyT
    ) -> Any:
        """Return the value at the template `path`, or None if the reply means "not found".

        Raises:
            InfrastructureError: If any other reply lacks `path`.
        """

    async def invoke(self, op: Op) -> Op:
        """Send the operation's requests in order, without retries. The last gives the result."""
        identity = {"client_id": int(op.process) + 1, "request_id": next(self._request_ids)}
        placeholders = identity | op_placeholders(op)
        if op.f in SETTLE_OPERATIONS:
            placeholders |= self._receipt
        requests = self._requests[op.f]
        last = requests[-1]

        async def send(index: int) -> ReplyT:
            if index == len(requests) - 1:
                return await self._send(last, placeholders, decides=op)
            reply = await self._send(requests[index], placeholders)
            placeholders.update(self._capture_values(requests[index], placeholders, reply))
            return reply

        reply = await send_in_order(requests, send)
        if reply.not_found and op.f in NEEDS_TARGET:
            raise DeclaredFailureError(MISMATCH_CODES.get(op.f, "refused"))
        value = await self._read_result(op, last, placeholders, reply)
        if last.value_path:
            raise_if_rejected(op, value)
        if op.f == "receive" and value is not None:
            self._receipt = self._capture_values(last, placeholders, reply)
        return ok(op, op.value if op.f == "cas" else value, node=reply.node.name)

    async def _read_result(
        self, op: Op, request: RequestT, placeholders: Mapping[str, Any], reply: ReplyT
    ) -> Any:
        """Return the value of an operation, given its last request and the reply to that."""
        returns_value = request.value_path or op.f in READ_OPERATIONS | TAKE_OPERATIONS
        if returns_value or reply.not_found:
            return self._select(request, request.value_path, placeholders, reply)
        return op.value

    def _capture_values(
        self, request: RequestT, placeholders: Mapping[str, Any], reply: ReplyT
    ) -> dict[str, Any]:
        """Return the values that `request.capture` extracts from a reply, by placeholder name.

        Raises:
            DefiniteFailureError: If the reply does not have the value in `request.expect`.
        """
        if isinstance(request.expect, str):
            actual = {"seen": self._select(request, request.value_path, placeholders, reply)}
            if render_text("{seen}", actual) != render_text(request.expect, placeholders):
                raise DeclaredFailureError("bad-version")
        captured = {
            name: self._select(request, value_path, placeholders, reply)
            for name, value_path in request.capture.items()
        }
        for name, value in captured.items():
            register_if_credential(name, request.capture[name], value)
        return captured

    def _classify(
        self,
        template: TemplateRequest,
        response: ServiceResponse,
        decides: Op | None,
        *,
        is_success: bool,
        is_redirected: bool = False,
    ) -> DeclaredOutcome | None:
        """Classify a response by the request's own keys, and otherwise by those of the client.

        Returns and raises as `classify_response` does.
        """
        if decides:
            self._declarations.raise_if_mismatch(decides, response)
        if not (is_redirected or _is_declared(template, response, is_success=is_success)):
            self._declarations.raise_if_declared(response)
        try:
            return classify_response(template, response, is_success=is_success)
        except DeclaredFailureError:
            if decides and decides.f == "acquire" and is_served_status(response.status):
                raise DeclaredFailureError("busy") from None
            if response.status in _ERROR_STATUSES:
                raise DeclaredFailureError(*describe_response(response, is_definite=True)) from None
            raise


def _is_declared(template: TemplateRequest, response: ServiceResponse, *, is_success: bool) -> bool:
    """Return whether a request's own keys, such as `fail_on`, say what a response means."""
    statuses = (*template.ok_on, *template.fail_on, *(() if is_success else template.not_found_on))
    return response.written_status in statuses or any(
        response.matches_any(getattr(template, key)) for key in CONDITION_KEYS
    )
