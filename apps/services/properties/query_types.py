"""The queries of properties, and their results."""

from __future__ import annotations

from enum import StrEnum
from typing import Any

from msgspec import Struct

from weaklink.harness.clients.requests import ServiceRequest

# As the `value_path` of a command: select its error message, or None if it exits with 0.
EXIT_STATUS = "exit"


class ChainedQuery(ServiceRequest):
    """The last request of a query that a plan writes as a list.

    Attributes:
        preceding: The requests to send first. Later requests can use what they capture.
    """

    preceding: tuple[ServiceRequest, ...] = ()


class QueryFailure(StrEnum):
    """Why a query has no result."""

    UNSERVED = "unserved"
    TIMEOUT = "timeout"
    SERVED = "served"  # A healthy system can give this answer, so no fault excuses it.
    DECLARED = "declared"  # The plan expects this response, as with `fail_on`.


class ListOutline(Struct, frozen=True):
    """A list that a query read from a single response, so that it may be only one page.

    Attributes:
        size: The number of elements.
        members: The strings, integers and booleans outside the list, by their paths.
    """

    size: int
    members: dict[str, Any] = {}


class QueryResult(Struct, frozen=True):
    """The result of a query.

    Attributes:
        value: JSON data. For SQL without `value_path`, it is a list of rows, each a list.
        is_text: Whether the protocol has only text, so that the number 5 arrives as "5". This is
            the case for Redis, and for a body or a command's output that is not JSON.
        not_found: Whether the response says that the resource does not exist. `value` is then None.
        outline: The list that the result comes from, unless it is known to be complete.
        suspected_error: If a successful response looks like an error, a condition that matches it.
    """

    value: Any
    is_text: bool = False
    not_found: bool = False
    outline: ListOutline | None = None
    suspected_error: str = ""
