"""Format the workload and the faults with which a plan for a Compose project starts."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec import Struct

from weaklink.apps.scaffold.plan_text import BLANK, format_flow

_PINGS: dict[str, dict[str, object]] = {
    "postgres": {"sql": "select 1"},
    "mysql": {"sql": "select 1"},
    "redis": {"redis": ["PING"]},
}
_HTTP_WRITE = 'post: /orders, json: {id: "{unique}"}'
_WRITES = {
    "postgres": 'sql: "insert into orders values ({id=unique})"',
    "mysql": 'sql: "insert into orders values ({id=unique})"',
    "redis": 'redis: [SADD, orders, "{id=unique}"]',
}
_QUERIES = {
    "postgres": "sql: select id from orders",
    "mysql": "sql: select id from orders",
    "redis": "redis: [SMEMBERS, orders]",
}
# Without a health check, any of these shows that the server is up.
_ANY_ANSWER = [200, 301, 302, 307, 308, 400, 401, 403, 404, 405]
_FAULT_SPACING_S = 8


class ServiceSummary(Struct, frozen=True):
    """What the workload and the faults need to know about a service that keeps running.

    Attributes:
        name: Its name in the plan.
        server: The kind of server, such as "postgres", or "".
        speaks_http: Whether its port answers HTTP requests.
        health_path: The path that its HTTP health check requests, or "".
    """

    name: str
    server: str = ""
    speaks_http: bool = False
    health_path: str = ""


def format_starter_workload(
    entry: ServiceSummary, services: Sequence[ServiceSummary], node_count: int
) -> list[str]:
    """Return the lines from `workload` to `time_limit`, for a system of `node_count` nodes."""
    if entry.server == "etcd":
        workload = [
            f"workload: {{name: register, service: {entry.name}}}  # checks linearizability"
        ]
    else:
        workload = [*_format_operations(entry), "", *_format_properties(entry, services)]
    return [*workload, "", *_format_faults(entry, services, node_count)]


def _format_operations(entry: ServiceSummary) -> Iterator[str]:
    yield "workload:"
    yield "  operations:  # see apps/docs/reference/operations.md"
    if entry.server in _PINGS:
        yield f"    ping: {format_flow({**_PINGS[entry.server], 'service': entry.name})}"
    elif not entry.speaks_http:
        yield f"    # {BLANK}: {entry.name} does not answer HTTP. Run a command that uses it."
        yield f"    request: {{run: [{BLANK}]}}"
    elif entry.health_path:
        yield f"    health: {format_flow({'get': entry.health_path, 'service': entry.name})}"
    else:
        yield "    # There is no HTTP health check, so even an error page counts as a success."
        request = {"get": "/", "service": entry.name, "ok_if": {"status": _ANY_ANSWER}}
        yield f"    root: {format_flow(request)}"
    yield f"    # {BLANK}: add a request that writes. {{unique}} differs in each request."
    yield f"    # order: {{{_WRITES.get(entry.server, _HTTP_WRITE)}, service: {entry.name}}}"


def _format_properties(entry: ServiceSummary, services: Sequence[ServiceSummary]) -> Iterator[str]:
    yield f"# {BLANK}: add a property. Without one, the plan detects only crashes and outages."
    yield "# properties:  # see apps/docs/reference/properties.md"
    if entry.server not in _QUERIES:
        query = f'get: "/orders/{{order.id}}", service: {entry.name}, value_path: id'
        yield "#   - name: every accepted order can be read"
        yield f'#     eventually: {{{query}, expect: "{{order.id}}"}}'
    databases = [service for service in services if service.server in _QUERIES]
    for database in databases:
        query = f"{_QUERIES[database.server]}, service: {database.name}"
        yield f"#   - name: every accepted order is in {database.name}"
        yield f'#     eventually: {{{query}, expect: {{contains_each: "{{order.id}}"}}}}'
    yield "checkers: [availability]  # the system serves requests again after the last fault"


def _format_faults(
    entry: ServiceSummary, services: Sequence[ServiceSummary], node_count: int
) -> Iterator[str]:
    """Yield faults that follow each other, and that have an effect whatever the workload is."""
    servers = [
        service.name for service in services if service.server and service.name != entry.name
    ]
    target = f"{entry.name}.one"
    faults = [f"partition, targets: {target}, clients: true"] if node_count > 1 else []
    faults += [f"kill, targets: {target}"]
    faults += [f"pause, targets: {servers[0] + '.one' if servers else target}"]
    faults += [f"kill, targets: {service.name}.one" for service in services if service != entry]
    yield "nemesis:  # see docs/faults.md"
    for index, fault in enumerate(faults):
        yield f"  - {{fault: {fault}, at: {2 + index * _FAULT_SPACING_S}s, duration: 3s}}"
    if servers:
        yield f"  # Once an operation makes {entry.name} use {servers[0]}, also cut their link:"
        yield f"  # - {{fault: partition, links: [[{entry.name}, {servers[0]}]], interval: 5s}}"
    yield f"time_limit: {(len(faults) + 1) * _FAULT_SPACING_S}s"
