"""The statuses of gRPC, and what each can show about a call."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

GrpcStatus = Literal[
    "OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND",
    "ALREADY_EXISTS", "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED",
    "OUT_OF_RANGE", "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
]  # fmt: skip

# The equivalents from google/rpc/code.proto. They say whether a healthy server may give a status,
# and never whether the call took effect.
HTTP_EQUIVALENTS: Mapping[str, int] = {
    "OK": 200,
    "CANCELLED": 500,  # Not 499: a client that still waits has not canceled, so the server did.
    "UNKNOWN": 500,
    "INVALID_ARGUMENT": 400,
    "DEADLINE_EXCEEDED": 504,
    "NOT_FOUND": 404,
    "ALREADY_EXISTS": 409,
    "PERMISSION_DENIED": 403,
    "RESOURCE_EXHAUSTED": 429,
    "FAILED_PRECONDITION": 400,
    "ABORTED": 409,
    "OUT_OF_RANGE": 400,
    "UNIMPLEMENTED": 501,
    "INTERNAL": 500,
    "UNAVAILABLE": 503,
    "DATA_LOSS": 500,
    "UNAUTHENTICATED": 401,
}
_HTTP_ERROR_CODES = {f"status-{name}": f"status-{http}" for name, http in HTTP_EQUIVALENTS.items()}

# gRPC's own libraries report these too, also after the server has applied a call: for a lost
# connection, a shutdown, an exception in the handler, or a response that is too large or missing.
# See doc/statuscodes.md in gRPC's repository.
AMBIGUOUS_STATUSES = frozenset(
    {"CANCELLED", "UNKNOWN", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "UNIMPLEMENTED", "INTERNAL",
     "UNAVAILABLE"}
)  # fmt: skip


def to_http_error_code(code: object) -> str:
    """Return the error code of an operation, with a gRPC status replaced by its HTTP equivalent.

    >>> to_http_error_code("status-ABORTED"), to_http_error_code("timeout")
    ('status-409', 'timeout')
    """
    return _HTTP_ERROR_CODES.get(str(code), str(code))
