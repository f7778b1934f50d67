"""Check the options of a program that refer to each other, to its nodes or to placeholders."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionErrors,
    OptionPath,
    Options,
    dump_options,
)
from weaklink.harness.clients.request_rendering import (
    check_placeholders,
    node_placeholders,
    pair_with_paths,
)
from weaklink.harness.clients.requests import GrpcRequest, HttpRequest
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.interfaces.system import check_node
from weaklink.systems.databases.sql.client import LEADER
from weaklink.systems.programs.node_lists import MEMBERS, PEERS
from weaklink.systems.programs.placeholders import NAME_PLACEHOLDER, OTHER_NODES, NodePlaceholders
from weaklink.systems.programs.program_operations import ProgramOperations
from weaklink.systems.programs.program_options import HealthcheckOptions, ProgramOptions


def check_templates(
    options: ProgramOptions,
    nodes: Sequence[NodeId],
    ports: Mapping[str, int],
    placeholders: NodePlaceholders,
    operations: ProgramOperations,
) -> Iterator[OptionError]:
    """Yield an error for each placeholder in the options that is unknown where it is used.

    The names in `ports`, a node's ports, count as known placeholders.
    """
    healthcheck = options.healthcheck or HealthcheckOptions()
    example = NodeAddress(nodes[0], "127.0.0.1", ports)
    address_names = list(node_placeholders(example))
    peer_names = placeholders.describe_peer(example)
    yield from check_placeholders(("peer_format",), placeholders.peer_format, peer_names)
    for name, entry in options.lists.items():
        if entry.of in (MEMBERS, PEERS):  # `ServicesSystem` checks the lists of services.
            yield from check_placeholders(("lists", name, "format"), entry.format, peer_names)
    yield from check_placeholders(("healthcheck", "log"), healthcheck.log, ())
    if ports:
        yield from check_placeholders(("url",), options.url, address_names)
    if options.client:
        yield from (
            OptionErrors(options.client.check_placeholders(operations.shared_names))
            .with_path_prefix("client")
            .errors
        )
    if options.client and options.client.sql:
        for error in check_placeholders((), options.client.sql.url, address_names):
            message = f"{error.message}. To send all clients to n1, add `node: n1`"
            yield OptionError(("client", "sql", "url"), message, error.code)

    known_names = placeholders.list_names(example)
    yield from _check_own_placeholders(options, nodes, known_names)
    yield from operations.find_errors(known_names, nodes)
    known_names += operations.captured_names
    if options.membership:
        for key in ("command", "extra_args"):
            arguments = getattr(options.membership, key)
            yield from check_placeholders(("membership", key), arguments, known_names)
    yield from check_placeholders(("healthcheck", "get"), healthcheck.get, known_names)
    fields = healthcheck.message
    yield from check_placeholders(("healthcheck", "message"), fields, known_names)
    for i, arg in enumerate(healthcheck.command):
        yield from check_placeholders(("healthcheck", "command", i), str(arg), known_names)
    launch_keys = ("command", "bootstrap_command", "init", "files", "environment")
    for key in (*launch_keys, "role", "dump", "certificate"):
        value = getattr(options, key)
        data = dump_options(value) if isinstance(value, Options) else value
        yield from check_placeholders((key,), data, known_names)
    yield from check_placeholders(("backup",), options.backup, [*known_names, "backup"])
    yield from check_placeholders(("restore",), options.restore, [*known_names, "backup"])


def _check_own_placeholders(
    options: ProgramOptions, nodes: Sequence[NodeId], placeholder_names: Sequence[str]
) -> Iterator[OptionError]:
    """Yield an error unless `per_node` and `lists` have new names, and cover every node."""
    for key in ("per_node", "lists"):
        for name in getattr(options, key):
            if placeholder_names.count(name) > 1:
                message = f"{{{name}}} is a placeholder already: choose another name"
                yield OptionError((key, name), message, OptionCode.CONFLICT)
    for name, values in options.per_node.items():
        path = ("per_node", name)
        for node in values:
            yield from check_node((*path, node), node, [*nodes, OTHER_NODES])
        missing = [node for node in nodes if node not in values]
        if missing and OTHER_NODES not in values:
            message = f"{missing[0]} has no value: add one, or a `{OTHER_NODES}`"
            yield OptionError(path, message, OptionCode.MISSING_KEY)


def check_node_references(
    options: ProgramOptions, nodes: Sequence[NodeId]
) -> Iterator[OptionError]:
    """Yield an error for each option that names a node that does not exist."""
    client = options.client
    node_references: dict[OptionPath, str] = {
        ("bootstrap_node",): options.bootstrap_node,
        ("client", "sql", "node"): client.sql.node if client and client.sql else "",
    }
    sql_path = ("client", "sql", "node")
    if node_references[sql_path] == LEADER:
        del node_references[sql_path]
        if not (options.role and LEADER in options.role.roles):
            message = "`leader` needs the program's `role`, with a leader among its `names`"
            yield OptionError(sql_path, message, OptionCode.CONFLICT)
    requests: list[tuple[OptionPath, object]] = []
    if client and client.http:
        for f, http in client.http.items():
            requests += pair_with_paths(("client", "http", f), http)
    if client and client.grpc:
        for f, calls in client.grpc.items():
            requests += pair_with_paths(("client", "grpc", f), calls)
    node_references |= {
        (*path, "node"): request.node
        for path, request in requests
        if isinstance(request, HttpRequest | GrpcRequest)
    }

    for path, node in node_references.items():
        if node:
            yield from check_node(path, node, nodes)


def check_shared_files(
    options: ProgramOptions, nodes: Sequence[NodeId], placeholders: NodePlaceholders
) -> Iterator[OptionError]:
    """Yield an error for each file with which the nodes would overwrite each other's."""
    if not options.cwd or len(nodes) == 1:
        return
    example = NodeAddress(nodes[0], "", dict.fromkeys(options.ports, 0))
    shared = {*placeholders.service_placeholders, "members", "each_member", "cwd"}
    shared |= {name for name, entry in options.lists.items() if entry.of != PEERS}
    for placeholder, values in options.per_node.items():
        if values.keys() == {OTHER_NODES}:
            shared.add(placeholder)
    per_node = [f"{{{name}}}" for name in set(placeholders.list_names(example)) - shared]
    for name, text in (options.files or {}).items():
        differs = any(placeholder in text for placeholder in per_node)
        if differs and not NAME_PLACEHOLDER.search(name):
            message = "the nodes share `cwd`, but this file differs; put {node} in its name"
            yield OptionError(("files", name), message, OptionCode.CONFLICT)


def check_standalone(options: ProgramOptions, *, listens: bool) -> Iterator[OptionError]:
    """Yield the option errors of a program that is tested alone, without other services.

    Such a program needs a `client` option, and must be told which port to listen on. `listens` says
    whether the program's command, files or environment contain a port placeholder.
    """
    if options.client is None:
        message = "required, but missing; it describes the requests of the workload's operations"
        yield OptionError(("client",), message, OptionCode.MISSING_KEY)
    if not listens:
        message = (
            "the nodes do not know which port to listen on: put {client} where the program takes "
            "its port, or state its own ports, as in `ports: {client: [7001, 7002, 7003]}`"
        )
        yield OptionError(("command",), message, OptionCode.MISSING_PORT_PLACEHOLDER)
    for name, entry in options.lists.items():
        if entry.of not in (MEMBERS, PEERS):
            message = f"expected {MEMBERS} or {PEERS}, because the plan has no services"
            yield OptionError(("lists", name, "of"), message, OptionCode.UNKNOWN_NAME)
