"""Requests as a plan writes them: for clients, custom operations, properties and one-shot jobs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum
from typing import Annotated, Any, ClassVar, Literal

from msgspec import UNSET, Meta, UnsetType, field

from weaklink.harness.base.json_path import find_path_error
from weaklink.harness.base.options import (
    OneOrMany,
    OptionCode,
    OptionError,
    OptionPath,
    Options,
    OsString,
)
from weaklink.harness.clients.grpc_status import AMBIGUOUS_STATUSES, HTTP_EQUIVALENTS, GrpcStatus

# Floats are not allowed, because YAML would turn the argument 1.10 into 1.1.
CommandArgv = list[OsString | int]
StatusCode = Annotated[int, Meta(ge=100, le=999)]
UrlPath = Annotated[str, Meta(pattern=".", title="a path such as /")]
GrpcMethodName = Annotated[
    str, Meta(pattern=r"^/?([\w.]+/)?[\w.]+$", title="a method such as KV/Put")
]
_FormValue = str | int | float | bool
_NOT_EMPTY = Meta(min_length=1)
HTTP_METHODS = ("get", "put", "post", "patch", "delete")
CONDITION_KEYS = ("ok_if", "fail_if", "unknown_if", "not_found_if")
STATUS_KEYS = ("ok_on", "fail_on", "not_found_on")
BODY_KEYS = ("json", "form", "text")
_HTTP_ONLY_KEYS = (*BODY_KEYS, "headers", *STATUS_KEYS, "next_page")


class RequestKind(StrEnum):
    """How a request is sent to a service."""

    HTTP = "http"
    SQL = "sql"
    REDIS = "redis"
    RUN = "run"
    STUB = "stub"  # Only in the query of a property.


class ResponseCondition(Options):
    """A test of a response. All of its keys must match.

    Attributes:
        status: HTTP statuses such as 429 or `4xx`, gRPC statuses such as `NOT_FOUND`, or exit
            statuses of a command. By default, any HTTP status below 500.
        path: The part of the response to test, such as `errors` or `headers.location`. By default
            it is the whole body. Without `equals` and `contains`, it must exist and not be null,
            false, 0 or empty.
        equals: The value that this part has.
        contains: Text that this part contains.
    """

    status: OneOrMany[Annotated[int, Meta(ge=0, le=999)] | Literal["4xx", "5xx", GrpcStatus]] = ()
    path: str = ""
    equals: Any = UNSET
    contains: str = ""

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if the condition tests nothing."""
        if not (self.status or self.path or self.contains) and self.equals is UNSET:
            message = "expected at least one of status, path, equals, contains"
            yield OptionError((), message, OptionCode.MISSING_KEY)

    def applies_to(self, status: int) -> bool:
        """Return whether this condition is tested on a response with the given HTTP status.

        If the condition lists status codes, it applies only to those. Otherwise it applies to every
        status below 500.
        """
        if not self.status:
            return status < 500
        return status in self.status or f"{status // 100}xx" in self.status


def check_statuses(
    path: OptionPath, statuses: Iterable[int | str], *, is_grpc: bool = False
) -> Iterator[OptionError]:
    """Yield an error for each status that belongs to another protocol, and so can never match."""
    for status in statuses:
        if is_grpc and status not in HTTP_EQUIVALENTS:
            message = f"expected the name of a gRPC status, such as NOT_FOUND, got {status}"
            yield OptionError(path, message, OptionCode.CONFLICT)
        elif not is_grpc and status in HTTP_EQUIVALENTS:
            yield OptionError(
                path, f"only a gRPC call has the status {status}", OptionCode.CONFLICT
            )


def check_grpc_condition(key: str, condition: ResponseCondition) -> Iterator[OptionError]:
    """Yield an error if the condition under `key` could mistake gRPC's errors for the server's."""
    yield from check_statuses((key,), condition.status, is_grpc=True)
    tests_text = condition.contains or condition.equals not in (UNSET, None)
    if key != "unknown_if" and not tests_text:
        yield from _reject_ambiguous_statuses(key, condition.status)


def _reject_ambiguous_statuses(key: str, statuses: Iterable[int | str]) -> Iterator[OptionError]:
    for status in statuses:
        if status in AMBIGUOUS_STATUSES:
            message = (
                f"gRPC itself may report {status} for a call that took effect; also test the "
                f"server's text, in a condition like {{status: {status}, contains: not leader}}. "
                'If the server sends no text, write equals: ""'
            )
            yield OptionError((key,), message, OptionCode.CONFLICT)


class RequestOptions(Options):
    """The base class of the requests in a plan."""

    def reject_keys(
        self, keys: Iterable[str], message: str, path: OptionPath = ()
    ) -> Iterator[OptionError]:
        """Yield an error with `message` for each of `keys` that is set, below the option `path`."""
        for key in keys:
            value = getattr(self, key)
            if value is not UNSET if key in BODY_KEYS else value:
                yield OptionError((*path, key), message, OptionCode.CONFLICT)


class NextPage(Options):
    """How a query requests the next page of its result.

    Attributes:
        path: The path to the next page's URL or cursor. On the last page it is missing or empty.
        parameter: The query parameter that takes the cursor. Omit it if `path` selects a URL.
        page_parameter: Instead of `path`: the query parameter that takes the page number. The
            query's URL must set it to the number of the first page.
        offset_parameter: Instead of `path`: the query parameter that takes the number of elements
            to skip.
    """

    ALTERNATIVE_KEYS: ClassVar[tuple[str, ...]] = ("path", "page_parameter", "offset_parameter")

    path: str = ""
    parameter: str = ""
    page_parameter: str = ""
    offset_parameter: str = ""

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error unless exactly one way to request the next page is set."""
        if self.parameter and not self.path:
            message = "needs `path`; to count pages, use `page_parameter` or `offset_parameter`"
            yield OptionError(("parameter",), message, OptionCode.CONFLICT)
        else:
            yield from check_one_of(self)


class HttpRequest(RequestOptions):
    """An HTTP request: exactly one method with its path. Strings may contain placeholders.

    Attributes:
        get: The path of a GET request. An empty response means that there is no value.
        put: The path of a PUT request.
        post: The path of a POST request.
        patch: The path of a PATCH request.
        delete: The path of a DELETE request.
        json: A body to send as JSON.
        form: Fields to send as a URL-encoded form. A list repeats its field.
        text: A body to send as text.
        headers: Additional request headers.
        value_path: The path to the value in a JSON response, such as `data.0.value` or
            `items[*].id`. By default the value is the whole body.
        not_found_on: Status codes that mean that there is no value. A 2xx code means that there is
            no value if `value_path` selects nothing.
        fail_on: Status codes that mean that the request had no effect.
        ok_on: Further status codes that mean success, such as 202 or 302.
        ok_if: Conditions under which a response is a success. If a 2xx response satisfies none,
            its outcome is unknown.
        fail_if: Conditions under which the request had no effect.
        unknown_if: Conditions under which the outcome is unknown.
        not_found_if: Conditions under which there is no value.
        capture: Values to take from the response, as `name: path`, for use as placeholders in later
            requests. `headers.etag` is the path to a header, and `cookies.sid` to a cookie.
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
    form: Mapping[str, _FormValue | list[_FormValue]] | UnsetType = UNSET
    text: str | UnsetType = UNSET
    headers: Mapping[str, str] = {}
    value_path: str = ""
    not_found_on: OneOrMany[StatusCode] = ()
    fail_on: OneOrMany[StatusCode] = ()
    ok_on: OneOrMany[StatusCode] = ()
    ok_if: OneOrMany[ResponseCondition] = ()
    fail_if: OneOrMany[ResponseCondition] = ()
    unknown_if: OneOrMany[ResponseCondition] = ()
    not_found_if: OneOrMany[ResponseCondition] = ()
    capture: Mapping[str, str] = {}
    expect: str | UnsetType = UNSET
    node: str = ""

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error unless exactly one request type, such as `get` or `post`, is set."""
        yield from check_one_of(self)
        if bodies := [key for key in BODY_KEYS if getattr(self, key) is not UNSET]:
            message = f"a request with `{bodies[0]}` cannot have another body"
            yield from self.reject_keys(bodies[1:], message)
        if both := set(self.ok_on) & set(self.fail_on):
            yield OptionError(("ok_on",), f"{min(both)} is also in `fail_on`", OptionCode.CONFLICT)
        for key in CONDITION_KEYS:
            for condition in getattr(self, key):
                yield from check_statuses((key,), condition.status)

    @property
    def is_read_only(self) -> bool:
        """Whether the protocol says that the request changes nothing."""
        return bool(self.get)

    @property
    def method(self) -> str:
        """The HTTP method, in lower case."""
        return next(name for name in HTTP_METHODS if getattr(self, name))

    def handles_status(self, status: int) -> bool:
        """Return whether an HTTP status code is in `ok_on`, `not_found_on` or `fail_on`."""
        return status in (*self.ok_on, *self.not_found_on, *self.fail_on)


class ClientRequest(HttpRequest):
    """An HTTP request of a client's operation.

    Attributes:
        next_page: For `elements`: where a response has the URL or the cursor of the next page. By
            default, the Link header names it.
    """

    next_page: NextPage | None = None

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error unless `next_page` has a valid `path`."""
        yield from super().find_errors()
        if self.next_page and not self.next_page.path:
            message = "needs `path`, because counting pages skips elements while the set changes"
            yield OptionError(("next_page",), message, OptionCode.MISSING_KEY)
        elif self.next_page and (error := find_path_error(self.next_page.path)):
            yield OptionError(("next_page", "path"), error)


class ServiceRequest(HttpRequest):
    """One request to one service: an HTTP request, SQL, a Redis command or a local command.

    Attributes:
        service: The service that receives the request. Required if several could. A `run` command
            gets this service's directory and environment.
        sql: A statement, or a list of statements that form one transaction.
        redis: A Redis command and its arguments.
        run: A command that runs on the machine of the controller.
        on_no_rows: Whether an SQL operation is rolled back and fails if a statement changes or
            returns no row. By default, this applies to `update` and `delete`, and to an `insert`
            that is the only statement.
        next_page: For the HTTP query of a property: how to request further pages, or `none` if the
            response always has the whole list.
    """

    ALTERNATIVE_KEYS: ClassVar[tuple[str, ...]] = (*HTTP_METHODS, "sql", "redis", "run")

    service: str = ""
    sql: Annotated[str | list[str], _NOT_EMPTY] = ""
    redis: Annotated[list[Any], _NOT_EMPTY] = field(default_factory=list)
    run: Annotated[CommandArgv, _NOT_EMPTY] = field(default_factory=list)
    on_no_rows: Literal["fail", "ok"] | None = None
    next_page: NextPage | Literal["none"] | None = None

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each key that does not apply to the request's protocol."""
        yield from super().find_errors()
        if self.kind is not RequestKind.HTTP:
            message = f"applies only to HTTP requests, not to `{self.kind}`"
            yield from self.reject_keys(_HTTP_ONLY_KEYS, message)
        if self.kind is not RequestKind.SQL:
            yield from self.reject_keys(("on_no_rows",), "applies only to `sql`")
        if self.kind in (RequestKind.SQL, RequestKind.REDIS):
            with_status = [
                key
                for key in CONDITION_KEYS
                if any(condition.status for condition in getattr(self, key))
            ]
            yield from self.reject_keys(with_status, f"a `{self.kind}` response has no `status`")

    @property
    def kind(self) -> RequestKind:
        """The type of the request: HTTP, SQL, a Redis command or a local command."""
        if self.sql:
            return RequestKind.SQL
        if self.redis:
            return RequestKind.REDIS
        return RequestKind.RUN if self.run else RequestKind.HTTP


class GrpcRequest(RequestOptions):
    """A gRPC call of a client's operation. Strings in `message` may contain placeholders.

    Attributes:
        call: The method, as `Service/Method`. Add the package if that is ambiguous.
        message: The fields of the request, by their names in the `.proto` file.
        headers: Additional metadata.
        value_path: The path to the value in the response, such as `kvs.0.value`.
        not_found_on: Statuses that mean that there is no value. `OK` means that there is no value
            if `value_path` selects nothing.
        fail_on: Statuses that mean that the call had no effect.
        ok_on: Further statuses that mean success.
        ok_if: Conditions under which a response is a success. If a response with the status `OK`
            satisfies none, its outcome is unknown.
        fail_if: Conditions under which the call had no effect.
        unknown_if: Conditions under which the outcome is unknown.
        not_found_if: Conditions under which there is no value.
        capture: Values to take from the response, as `name: path`, for use as placeholders in later
            calls.
        expect: Send the remaining calls of the operation only if this value was read.
        node: Send the call to this node instead of the client's own node.
    """

    call: GrpcMethodName
    message: Mapping[str, Any] = {}
    headers: Mapping[str, str] = {}
    value_path: str = ""
    not_found_on: OneOrMany[GrpcStatus] = ()
    fail_on: OneOrMany[GrpcStatus] = ()
    ok_on: OneOrMany[GrpcStatus] = ()
    ok_if: OneOrMany[ResponseCondition] = ()
    fail_if: OneOrMany[ResponseCondition] = ()
    unknown_if: OneOrMany[ResponseCondition] = ()
    not_found_if: OneOrMany[ResponseCondition] = ()
    capture: Mapping[str, str] = {}
    expect: str | UnsetType = UNSET
    node: str = ""

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each status that cannot show what the plan says it shows."""
        for key in STATUS_KEYS:
            yield from _reject_ambiguous_statuses(key, getattr(self, key))
        if both := set(self.ok_on) & set(self.fail_on):
            yield OptionError(("ok_on",), f"{min(both)} is also in `fail_on`", OptionCode.CONFLICT)
        for key in CONDITION_KEYS:
            for condition in getattr(self, key):
                yield from check_grpc_condition(key, condition)

    @property
    def is_read_only(self) -> bool:
        """False, because any method may write."""
        return False


TemplateRequest = HttpRequest | GrpcRequest


def check_one_of(options: Options) -> Iterator[OptionError]:
    """Yield an error unless exactly one of the struct's `ALTERNATIVE_KEYS` is set."""
    keys = options.ALTERNATIVE_KEYS
    given = [key for key in keys if getattr(options, key)]
    if len(given) != 1:
        message = f"expected one of {', '.join(keys)}; got {' and '.join(given) or 'none'}"
        yield OptionError((), message, OptionCode.CONFLICT if given else OptionCode.MISSING_KEY)
