"""Requests as a plan writes them: for clients, custom operations, properties and one-shot jobs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import StrEnum
from typing import Annotated, Any, ClassVar

from msgspec import UNSET, Meta, Struct, UnsetType, field

from weaklink.harness.base.options import OneOrMany, OptionCode, OptionError, Options, OsString

# Floats are not allowed, because YAML would turn the argument 1.10 into 1.1.
CommandArgv = list[OsString | int]
StatusCode = Annotated[int, Meta(ge=100, le=999)]
UrlPath = Annotated[str, Meta(pattern=".", title="a path such as /")]
_NOT_EMPTY = Meta(min_length=1)
HTTP_METHODS = ("get", "put", "post", "patch", "delete")
# As the `value_path` of a command: select its error message, or None if it exits with 0.
EXIT_STATUS = "exit"


class RequestKind(StrEnum):
    """How a request is sent to a service."""

    HTTP = "http"
    SQL = "sql"
    REDIS = "redis"
    RUN = "run"


class HttpRequest(Options):
    """An HTTP request: exactly one method with its path. Strings may contain placeholders.

    Attributes:
        get: The path of a GET request. An empty response means that there is no value.
        put: The path of a PUT request.
        post: The path of a POST request.
        patch: The path of a PATCH request.
        delete: The path of a DELETE request.
        json: A body to send as JSON.
        text: A body to send as text.
        headers: Additional request headers.
        value_path: The path to the value in a JSON response, such as `data.0.value`. By default
            the value is the whole body.
        not_found_on: Status codes that mean that there is no value. A 2xx code means that there is
            no value if `value_path` selects nothing.
        fail_on: Status codes that mean that the request had no effect. For a compare-and-set, they
            mean that the current value was a different one.
        capture: Values to take from the response, as `name: path`, for use as placeholders in later
            requests. `headers.etag` is the path to a header.
        expect: Send the remaining requests of the operation only if this value was read.
        node: Send the request to this node instead of the client's own node.
    """

    ALTERNATIVE_KEYS: ClassVar[tuple[str, ...]] = HTTP_METHODS

    get: UrlPath = ""
    put: UrlPath = ""
    post: UrlPath = ""
    patch: UrlPath = ""
    delete: UrlPath = ""
    json: Any = UNSET
    text: str | UnsetType = UNSET
    headers: Mapping[str, str] = {}
    value_path: str = ""
    not_found_on: OneOrMany[StatusCode] = ()
    fail_on: OneOrMany[StatusCode] = ()
    capture: Mapping[str, str] = {}
    expect: str | UnsetType = UNSET
    node: str = ""

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error unless exactly one request type, such as `get` or `post`, is set."""
        yield from check_one_of(self)

    @property
    def method(self) -> str:
        """The HTTP method, in lower case."""
        return next(name for name in HTTP_METHODS if getattr(self, name))

    def handles_status(self, status: int) -> bool:
        """Return whether an HTTP status code is listed in `not_found_on` or `fail_on`."""
        return status in self.not_found_on or status in self.fail_on


class ServiceRequest(HttpRequest):
    """One request to one service: an HTTP request, SQL, a Redis command or a local command.

    Attributes:
        service: The service that receives the request. Required if several could. A `run` command
            gets this service's directory and environment.
        sql: A statement, or a list of statements that form one transaction.
        redis: A Redis command and its arguments.
        run: A command that runs on the machine of the controller.
    """

    ALTERNATIVE_KEYS = (*HTTP_METHODS, "sql", "redis", "run")

    service: str = ""
    sql: Annotated[str | list[str], _NOT_EMPTY] = ""
    redis: Annotated[list[Any], _NOT_EMPTY] = field(default_factory=list)
    run: Annotated[CommandArgv, _NOT_EMPTY] = field(default_factory=list)

    @property
    def kind(self) -> RequestKind:
        """The type of the request: HTTP, SQL, a Redis command or a local command."""
        if self.sql:
            return RequestKind.SQL
        if self.redis:
            return RequestKind.REDIS
        return RequestKind.RUN if self.run else RequestKind.HTTP


class QueryResult(Struct, frozen=True):
    """The result of a query.

    Attributes:
        value: JSON data. For SQL without `value_path`, it is a list of rows, each a list.
        is_text: Whether the protocol has only text, so that the number 5 arrives as "5". This is
            the case for Redis, and for a body or a command's output that is not JSON.
        not_found: Whether the response says that the resource does not exist. `value` is then None.
    """

    value: Any
    is_text: bool = False
    not_found: bool = False


def check_one_of(options: Options) -> Iterator[OptionError]:
    """Yield an error unless exactly one of the struct's `ALTERNATIVE_KEYS` is set."""
    keys = options.ALTERNATIVE_KEYS
    given = [key for key in keys if getattr(options, key)]
    if len(given) != 1:
        message = f"expected one of {', '.join(keys)}; got {' and '.join(given) or 'none'}"
        yield OptionError((), message, OptionCode.CONFLICT if given else OptionCode.MISSING_KEY)
