"""The `client` option of a program: which protocol clients use, and their requests."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Annotated

from msgspec import Meta, field

from weaklink.harness.base.options import OneOrMany, OptionCode, OptionError, OptionPath
from weaklink.harness.clients.declarations import DECLARATION_KEYS, OutcomeDeclarations
from weaklink.harness.clients.grpc_client import (
    GrpcClientFactory,
    SchemaLoader,
    check_grpc_requests,
)
from weaklink.harness.clients.http import HttpClientFactory, check_http_requests
from weaklink.harness.clients.kafka import KafkaClientFactory, KafkaClientOptions
from weaklink.harness.clients.outcome import ClassifyingClientFactory, ClientFactory
from weaklink.harness.clients.redis import RedisClientFactory, RedisCommands, check_command_forms
from weaklink.harness.clients.request_rendering import (
    SETTLE_OPERATIONS,
    ClientOperation,
    check_placeholders,
    example_placeholders,
    find_keyless_requests,
    find_value_requests,
    pair_with_paths,
)
from weaklink.harness.clients.requests import (
    ClientRequest,
    CommandArgv,
    GrpcRequest,
    StatusCode,
    TemplateRequest,
    check_one_of,
)
from weaklink.harness.clients.template_client import IDENTITY_PLACEHOLDERS
from weaklink.harness.clients.text_protocol import (
    TextClientFactory,
    TextRequest,
    check_text_requests,
)
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.client import (
    SqlClientFactory,
    SqlClientOptions,
    check_statements,
)
from weaklink.systems.programs.jsonl_client import JsonlClientFactory

_NOT_EMPTY = Meta(min_length=1)
_COMMAND_PLACEHOLDERS = ("node", "address", "client", "addresses")
HttpRequests = ClientRequest | Annotated[list[ClientRequest], _NOT_EMPTY]
GrpcRequests = GrpcRequest | Annotated[list[GrpcRequest], _NOT_EMPTY]
TextRequests = TextRequest | Annotated[list[TextRequest], _NOT_EMPTY]


class ClientOptions(OutcomeDeclarations):
    """How clients perform operations: `http`, `grpc`, `redis`, `text`, `sql`, `kafka` or `command`.

    Attributes:
        http: The HTTP request of each operation, or a list of requests.
        grpc: The gRPC call of each operation, or a list of calls.
        redis: The Redis command of each operation. `txn` has one each for `r`, `w`, `append` and
            `d`.
        text: The request of each operation in a line-based protocol, or a list of requests.
        sql: The SQL statements of each operation, and how to connect.
        kafka: The settings of a Kafka client, or `{}` for the defaults.
        command: A client program. It reads each operation as a line of JSON, and writes the result
            as another. `{addresses}` lists all nodes.
        operations: The operations that the `command` client supports.
        headers: Headers for all HTTP requests and gRPC calls.
        ok_on: Further statuses that confirm every HTTP request other than a `get`, such as 202.
        follow_redirects: With true, follow HTTP redirects and Redis MOVED replies. A string is also
            the path to the leader's name or address in a JSON error response.
    """

    ALTERNATIVE_KEYS = ("http", "grpc", "redis", "text", "sql", "kafka", "command")

    http: dict[ClientOperation, HttpRequests] | None = None
    grpc: dict[ClientOperation, GrpcRequests] | None = None
    redis: RedisCommands | None = None
    text: dict[ClientOperation, TextRequests] | None = None
    sql: SqlClientOptions | None = None
    kafka: KafkaClientOptions | None = None
    command: CommandArgv | None = None
    operations: list[ClientOperation] = field(default_factory=list)
    headers: Mapping[str, str] = {}
    ok_on: OneOrMany[StatusCode] = ()
    follow_redirects: bool | str = False

    def find_errors(self) -> Iterator[OptionError]:
        yield from check_one_of(self)
        yield from check_command_forms(self.redis or {})
        yield from self.check_conditions(has_status=bool(self.http), is_grpc=bool(self.grpc))
        if self.ok_on and not self.http:
            yield OptionError(("ok_on",), "applies only to `http`", OptionCode.CONFLICT)
        if self.follow_redirects and self.grpc:
            yield OptionError(("follow_redirects",), "gRPC has no redirects", OptionCode.CONFLICT)
        for key in DECLARATION_KEYS:
            if self.command and getattr(self, key):
                message = "a `command` client reports each outcome itself, in `type`"
                yield OptionError((key,), message, OptionCode.CONFLICT)
        if self.command and not self.operations:
            message = "required for a `command` client; for example, [read, write]"
            yield OptionError(("operations",), message, OptionCode.MISSING_KEY)

    def check_placeholders(self, header_names: Collection[str] = ()) -> Iterator[OptionError]:
        """Yield an error for each unknown placeholder in the client's request templates.

        A placeholder is a name in braces, such as `{key}`. Options that affect only later requests
        are also reported if they appear on an operation's last request. `header_names` are the
        placeholders that `headers` may use.
        """
        for f, http in (self.http or {}).items():
            names = [*example_placeholders(f), *IDENTITY_PLACEHOLDERS, *self._list_receipt_names(f)]
            yield from check_http_requests(("http", f), http, names)
            path, last = pair_with_paths(("http", f), http)[-1]
            yield from _check_last_request(path, last, f)
            for path, request in pair_with_paths(("http", f), http):
                if f != "elements" or request is not last:
                    message = "applies only to the last request of `elements`"
                    yield from request.reject_keys(("next_page",), message, path)
        for f, calls in (self.grpc or {}).items():
            names = [*example_placeholders(f), *IDENTITY_PLACEHOLDERS, *self._list_receipt_names(f)]
            yield from check_grpc_requests(("grpc", f), calls, f, names)
            yield from _check_last_request(*pair_with_paths(("grpc", f), calls)[-1], f)
        for f, command in (self.redis or {}).items():
            yield from check_placeholders(("redis", f), command, example_placeholders(f))
        for f, text in (self.text or {}).items():
            yield from check_text_requests(("text", f), text, f, self._list_receipt_names(f))
        if self.sql:
            for f, statements in self.sql.statements.items():
                yield from check_statements(("sql", f), statements, example_placeholders(f))
        yield from check_placeholders(("command",), self.command, _COMMAND_PLACEHOLDERS)
        for name, value in self.headers.items():
            yield from check_placeholders(("headers", name), value, header_names)

    def _list_receipt_names(self, f: str) -> list[str]:
        """Return the placeholders that `receive` captures for the operation `f`."""
        if f not in SETTLE_OPERATIONS:
            return []
        if self.http and "receive" in self.http:
            return list(pair_with_paths((), self.http["receive"])[-1][1].capture)
        if self.grpc and "receive" in self.grpc:
            return list(pair_with_paths((), self.grpc["receive"])[-1][1].capture)
        requests = pair_with_paths((), (self.text or {}).get("receive", []))
        return [name for _, request in requests for name in request.list_captures()]


def _check_last_request(
    path: OptionPath, request: TemplateRequest, f: str
) -> Iterator[OptionError]:
    message = "affects only later requests, and this is the operation's last request"
    unused_keys = ("expect",) if f == "receive" else ("capture", "expect")
    yield from request.reject_keys(unused_keys, message, path)


def make_client_factory(
    options: ClientOptions,
    resolve_node: Callable[[str], NodeAddress | None] = lambda name: None,
    packages: Sequence[str] = (),
    load_schema: SchemaLoader | None = None,
    list_nodes: Callable[[], Iterable[NodeAddress]] = tuple,
) -> ClientFactory:
    """Return the factory of the clients that `options` describes.

    Args:
        options: The program's `client` option.
        resolve_node: Looks up a node by name or address, to follow redirects.
        packages: The program's packages, which a client's command can use too.
        load_schema: Returns the program's gRPC methods. A gRPC client needs it.
        list_nodes: Returns all nodes, whose addresses a client's command may take.
    """
    if options.http:
        return ClassifyingClientFactory(
            HttpClientFactory(
                options.http,
                options.headers,
                options.follow_redirects,
                resolve_node,
                options,
                options.ok_on,
            )
        )
    if options.grpc:
        assert load_schema is not None
        return ClassifyingClientFactory(
            GrpcClientFactory(options.grpc, load_schema, options.headers, resolve_node, options)
        )
    if options.redis:
        return ClassifyingClientFactory(
            RedisClientFactory(
                options.redis, bool(options.follow_redirects), resolve_node, declarations=options
            )
        )
    if options.text:
        return ClassifyingClientFactory(TextClientFactory(options.text, options))
    if options.sql:
        return ClassifyingClientFactory(SqlClientFactory(options.sql, resolve_node, options))
    if options.kafka:
        return ClassifyingClientFactory(KafkaClientFactory(options.kafka, options))
    return ClassifyingClientFactory(
        JsonlClientFactory(options.command or [], options.operations, packages, list_nodes)
    )


def find_defined_operations(options: ClientOptions) -> frozenset[str]:
    """Return the names of the operations that the plan's requests or client program implement."""
    return frozenset(_get_requests(options) or options.operations)


def find_keyless_operations(options: ClientOptions) -> frozenset[str]:
    """Return the names of the operations whose request templates have no `{key}` placeholder."""
    return find_keyless_requests(_get_requests(options))


def find_value_operations(options: ClientOptions) -> frozenset[str]:
    """Return the names of the operations whose request templates have a `{value}` placeholder."""
    return find_value_requests(_get_requests(options))


def _get_requests(options: ClientOptions) -> Mapping[str, object]:
    statements = options.sql.statements if options.sql else {}
    return options.http or options.grpc or options.redis or options.text or statements
