"""What a plan declares about the responses to all requests of a client, in any protocol."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from weaklink.harness.base.json_path import find_path_error, select_path
from weaklink.harness.base.options import OneOrMany, OptionCode, OptionError, Options
from weaklink.harness.clients.outcome import (
    MISMATCH_CODES,
    DeclaredFailureError,
    DefiniteFailureError,
    IndeterminateError,
    RefusalError,
)
from weaklink.harness.clients.requests import (
    ResponseCondition,
    check_grpc_condition,
    check_statuses,
)
from weaklink.harness.clients.response import ServiceResponse
from weaklink.harness.clients.served import CONDITIONAL_OPERATIONS, ERROR_REPLY
from weaklink.harness.history.op import Op

DECLARATION_KEYS = ("mismatch_if", "unknown_if", "fail_if")


class ErrorResponse(ServiceResponse, frozen=True):
    """An error from a Redis, SQL or Kafka server. Its body is the message.

    Attributes:
        code: The protocol's name or number for the error, which the path `code` selects.
    """

    code: str = ""

    def select(self, path: str) -> Any:
        """Return the message, or with a path, the value at that path."""
        return select_path({"code": self.code}, path) if path else self.body


class OutcomeDeclarations(Options):
    """What a server's responses mean. Without this, an error leaves the outcome unknown.

    Attributes:
        mismatch_if: Conditions under which a `cas`, `acquire`, `release` or `transfer` had no
            effect because of the data. For a `cas`, the value differed from the old one.
        unknown_if: Conditions under which the outcome of any request is unknown.
        fail_if: Conditions under which any request was refused, and will never take effect.
    """

    mismatch_if: OneOrMany[ResponseCondition] = ()
    unknown_if: OneOrMany[ResponseCondition] = ()
    fail_if: OneOrMany[ResponseCondition] = ()

    def check_conditions(
        self, *, has_status: bool = False, is_grpc: bool = False
    ) -> Iterator[OptionError]:
        """Yield an error for each condition that no response of the protocol can satisfy."""
        for key in DECLARATION_KEYS:
            for condition in getattr(self, key):
                if error := find_path_error(condition.path):
                    yield OptionError((key,), error)
                if is_grpc:
                    yield from check_grpc_condition(key, condition)
                elif has_status:
                    yield from check_statuses((key,), condition.status)
                elif condition.status:
                    message = "only HTTP and gRPC have a `status`; use `contains` or `equals`"
                    yield OptionError((key,), message, OptionCode.CONFLICT)

    def raise_if_mismatch(self, op: Op, response: ServiceResponse) -> None:
        """Raise DeclaredFailureError if a response says that the precondition of `op` is false."""
        if op.f in CONDITIONAL_OPERATIONS and response.matches_any(self.mismatch_if):
            raise DeclaredFailureError(MISMATCH_CODES.get(op.f, "refused"))

    def raise_if_declared(self, response: ServiceResponse) -> None:
        """Raise IndeterminateError or DefiniteFailureError if `unknown_if` or `fail_if` matches."""
        if response.matches_any(self.unknown_if):
            raise IndeterminateError(*describe_response(response, is_definite=False))
        if response.matches_any(self.fail_if):
            # An HTTP error's status says whether a healthy server may give it.
            error_type = DefiniteFailureError if response.status >= 400 else RefusalError
            raise error_type(*describe_response(response, is_definite=True))


NO_DECLARATIONS = OutcomeDeclarations()


def describe_response(response: ServiceResponse, *, is_definite: bool) -> tuple[str, str]:
    """Return the error tag and the message with which an unsuccessful response is recorded."""
    if response.status >= 400:
        return f"status-{response.written_status}", response.excerpt()
    return "refused" if is_definite else ERROR_REPLY, response.excerpt()
