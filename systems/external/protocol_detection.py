"""Detect how to write to and read from an unknown program, for `weaklink init`.

Well-known protocols and common HTTP key-value conventions are tried against a running node. Each
candidate writes different values.
"""

from __future__ import annotations

import asyncio
import re
from base64 import b64encode
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import product
from typing import Any, NamedTuple

import httpx
import yaml
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.json_path import BASE64_SUFFIX
from weaklink.harness.base.options import convert_options
from weaklink.harness.contracts.external_system import NodeAddress, decode_stored_value
from weaklink.harness.contracts.requests import HttpRequest
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.systems.external.client_config import ClientOptions, make_client_factory
from weaklink.systems.external.clients.http import render_request
from weaklink.systems.external.clients.http_transport import NodeHttpConnection
from weaklink.systems.external.clients.request_rendering import render_value
from weaklink.systems.external.clients.sql import SqlClientFactory

KeyValuePairs = tuple[tuple[int, int], ...]  # keys and values


class DetectedProtocol(Struct, frozen=True):
    """A client configuration that works with a program.

    Attributes:
        description: The protocol's name, for messages.
        options: The system's options: `client`, and `post_start` if the protocol needs it.
        workload: The workload that the protocol's operations support.
    """

    description: str
    options: Mapping[str, Any]
    workload: str = "register"


# Each entry has system options, a description (`speaks`), and `workload` unless that is `register`.
TCP_PROTOCOLS_YAML = r"""
- speaks: Redis' protocol
  client:
    redis: {read: [GET, "k{key}"], write: [SET, "k{key}", "{value}"]}
- speaks: memcached's protocol
  client:
    text:
      read:
        send: "get k{key}"
        response: "VALUE k{key} {flags} {size}\n{value}\nEND"
        not_found_on: END
      write: {send: "set k{key} 0 0 {size}\n{value}", response: STORED}
- speaks: beanstalkd's protocol
  workload: queue
  client:
    text:
      enqueue: {send: "put 0 0 60 {size}\n{value}", response: "INSERTED {id}"}
      dequeue:
        - send: reserve-with-timeout 0
          response: "RESERVED {id} {size}\n{value}"
          not_found_on: TIMED_OUT
        - {send: "delete {id}", response: DELETED}
- speaks: SQL, as PostgreSQL does
  client:
    sql:
      url: postgresql://postgres@{address}:{client}/postgres
      setup: create table if not exists weaklink (k int primary key, v int)
      read: select v from weaklink where k = {key}
      write: insert into weaklink values ({key}, {value}) on conflict (k) do update set v = {value}
- speaks: SQL, as MySQL does
  client:
    sql:
      url: mysql://root@{address}:{client}/mysql
      setup: create table if not exists weaklink (k int primary key, v int)
      read: select v from weaklink where k = {key}
      write: replace into weaklink values ({key}, {value})
"""
HTTP_APIS_YAML = """
- speaks: etcd's HTTP interface
  client:
    http:
      read:
        post: /v3/kv/range
        json: {key: "{key:base64}"}
        value_path: "kvs.0.value:base64"
        not_found_on: 200
      write: {post: /v3/kv/put, json: {key: "{key:base64}", value: "{value:base64}"}}
- speaks: S3's HTTP interface
  post_start: {put: /weaklink}
  client:
    http:
      read: {get: "/weaklink/k{key}", not_found_on: 404}
      write: {put: "/weaklink/k{key}", text: "{value}"}
- speaks: CouchDB's HTTP interface
  post_start: {put: /weaklink}
  client:
    http:
      read: {get: "/weaklink/k{key}", value_path: value, not_found_on: 404}
      write:
        - {get: "/weaklink/k{key}", capture: {rev: _rev}, not_found_on: [200, 404]}
        - {put: "/weaklink/k{key}", json: {value: "{value}", _rev: "{rev}"}, fail_on: 409}
- speaks: DynamoDB's HTTP interface
  post_start:
    post: /
    headers: {X-Amz-Target: DynamoDB_20120810.CreateTable}
    json:
      TableName: weaklink
      AttributeDefinitions: [{AttributeName: k, AttributeType: S}]
      KeySchema: [{AttributeName: k, KeyType: HASH}]
      BillingMode: PAY_PER_REQUEST
  client:
    headers:
      Content-Type: application/x-amz-json-1.0
      Authorization: AWS4-HMAC-SHA256 Credential=a/20260101/b/dynamodb/aws4_request,
        SignedHeaders=host, Signature=c
      X-Amz-Date: 20260101T000000Z
    http:
      read:
        post: /
        headers: {X-Amz-Target: DynamoDB_20120810.GetItem}
        json: {TableName: weaklink, Key: {k: {S: "k{key}"}}, ConsistentRead: true}
        value_path: "Item.v.B:base64"
        not_found_on: 200
      write:
        post: /
        headers: {X-Amz-Target: DynamoDB_20120810.PutItem}
        json: {TableName: weaklink, Item: {k: {S: "k{key}"}, v: {B: "{value:base64}"}}}
- speaks: json-server's HTTP interface
  client:
    http:
      read: {get: "/posts/{key}", value_path: value, not_found_on: [200, 404]}
      write:
        - {post: /posts, json: {id: "{key}"}, not_found_on: 500}  # 500: it is there already
        - {put: "/posts/{key}", json: {value: "{value}"}}
"""

PATH_ROOTS = ("kv", "keys", "key", "store", "data", "db", "cache", "items")
KEY_PATHS = (
    *(f"/{root}/{{key}}" for root in PATH_ROOTS),
    *(f"{first}/{root}/k{{key}}" for first in ("/v1", "/v2", "/api") for root in PATH_ROOTS[:3]),
    "/{key}",
)
VALUE_BODIES: tuple[Mapping[str, Any], ...] = (  # For APIs that have the key in the path.
    {"json": {"value": "{value}"}},
    {"json": {"value": "{value:text}"}},
    {"text": "{value}"},
    {"query": "?value={value}"},
)
WRITE_ENDPOINTS = ("set", "put", "write", "kv")
READ_PATHS = ("/get?key=k{key}", "/get/k{key}", "/read?key=k{key}", "/kv?key=k{key}", "/kv/k{key}")
KEY_VALUE_BODIES: tuple[Mapping[str, Any], ...] = (
    {"json": {"key": "k{key}", "value": "{value}"}},
    {"json": {"key": "k{key}", "value": "{value:text}"}},
    {"query": "?key=k{key}&value={value}"},
)
PROBE_PAIRS = ((9001, 799_701), (9002, 799_702))  # Written after the protocol has been detected.
ABSENT_KEY = 424_243  # A key that is never written.
MAX_ROUNDS = 4  # Some programs elect a leader first, or acknowledge writes before they are visible.
RETRY_DELAY_S = 1.0  # The delay between rounds.
# A restarted node may need time to replay its log.
MAX_POLLS_AFTER_RESTART = 20
# Wrong guesses often get no response, so the first attempts have short time limits.
PROBE_TIMEOUT_S = 3.0  # For each known protocol.
REQUEST_TIMEOUT_S = 1.0  # For each request that guesses at an HTTP API.
PATIENT_TIMEOUT_S = 10.0  # Replaces both where a timeout would change the result.
TRANSIENT_STATUSES = (429, 502, 503, 504)  # These never mean that a key is absent.

# Tries one candidate on a node, and returns its protocol if it works. The second argument overrides
# the time limit.
Probe = Callable[[NodeAddress, float | None], Awaitable[DetectedProtocol | None]]


async def detect_protocol(node: NodeAddress) -> DetectedProtocol | None:
    """Probe a running node, and return the first protocol that works, or None."""
    greeting_error = await _greet_with_http(node, REQUEST_TIMEOUT_S)
    if greeting_error is None:
        return await _detect_http_api(node)
    tcp_probes = _known_protocol_probes(TCP_PROTOCOLS_YAML)
    if found := await _find_first_working(tcp_probes, node):
        return found.protocol
    if isinstance(greeting_error, httpx.TimeoutException):
        greeting_error = await _greet_with_http(node, PATIENT_TIMEOUT_S)
    is_silent = isinstance(greeting_error, httpx.TimeoutException)  # Each guess would time out.
    if not is_silent and (http_api := await _detect_http_api(node)):
        return http_api
    # The first attempt may have spent its time on importing a client library.
    found = await _find_first_working(tcp_probes, node)
    return found.protocol if found else None


async def _detect_http_api(node: NodeAddress) -> DetectedProtocol | None:
    """Return the first HTTP API that works on a node, or None."""
    probes = [*_common_http_probes(), *_known_protocol_probes(HTTP_APIS_YAML)]
    for _ in range(MAX_ROUNDS):
        if found := await _find_first_working(probes, node):
            # A server may accept several candidates. The earlier ones may have failed only because
            # it was slow or had no leader yet, so try them again now that it is serving.
            earlier = await _find_first_working(probes[: found.rank], node, PATIENT_TIMEOUT_S)
            return (earlier or found).protocol
        await asyncio.sleep(RETRY_DELAY_S)
    return None


async def _greet_with_http(node: NodeAddress, timeout_s: float) -> httpx.HTTPError | None:
    """Send `GET /`, and return the error if there is no response, or one that is not HTTP."""
    try:
        async with NodeHttpConnection(node, timeout_s=timeout_s) as http:
            await http.request("GET", "/")
    except httpx.HTTPError as error:
        return error
    return None


class _WorkingProbe(NamedTuple):
    rank: int  # Its position in the list of probes.
    protocol: DetectedProtocol


async def _find_first_working(
    probes: Sequence[Probe], node: NodeAddress, timeout_s: float | None = None
) -> _WorkingProbe | None:
    """Run the probes in order until one succeeds. `timeout_s` overrides their time limits."""
    for rank, probe in enumerate(probes):
        with suppress(TimeoutError, InfrastructureError):
            if protocol := await probe(node, timeout_s):
                return _WorkingProbe(rank, protocol)
    return None


def _known_protocol_probes(candidates_yaml: str) -> list[Probe]:
    """Return a probe for each client configuration in a YAML list."""

    async def probe(
        protocol: DetectedProtocol, pairs: KeyValuePairs, node: NodeAddress, timeout_s: float | None
    ) -> DetectedProtocol | None:
        async with asyncio.timeout(timeout_s or PROBE_TIMEOUT_S):
            return protocol if await _can_write_and_read(protocol, node, pairs) else None

    probes: list[Probe] = []
    for number, spec in enumerate(yaml.safe_load(candidates_yaml), start=1_000):
        description, workload = spec.pop("speaks"), spec.pop("workload", "register")
        protocol = DetectedProtocol(description, spec, workload)
        probes.append(partial(probe, protocol, make_probe_pairs(number)))
    return probes


def _common_http_probes() -> list[Probe]:
    """Return a probe for each common HTTP key-value convention."""

    async def probe(
        read_paths: Sequence[str],
        write: Mapping[str, Any],
        pairs: KeyValuePairs,
        node: NodeAddress,
        timeout_s: float | None,
    ) -> DetectedProtocol | None:
        async with NodeHttpConnection(node, timeout_s or REQUEST_TIMEOUT_S) as http:
            requests = await _probe_http_candidate(http, read_paths, write, pairs)
        if requests is None:
            return None
        protocol = DetectedProtocol("HTTP", {"client": {"http": requests}})
        async with asyncio.timeout(PATIENT_TIMEOUT_S):
            return protocol if await _can_write_and_read(protocol, node, pairs) else None

    return [
        partial(probe, read_paths, write, make_probe_pairs(number))
        for number, (read_paths, write) in enumerate(_common_http_candidates())
    ]


def make_probe_pairs(number: int) -> KeyValuePairs:
    """Return two `(key, value)` pairs to write while testing candidate protocol `number`.

    Each candidate has different pairs, which are the same in every attempt. A write that becomes
    visible late is therefore never credited to another candidate.

    >>> make_probe_pairs(0), make_probe_pairs(1)
    (((1, 790701), (2, 790702)), ((3, 790703), (4, 790704)))
    """
    return tuple((key, 790_700 + key) for key in (2 * number + 1, 2 * number + 2))


def _common_http_candidates() -> Iterator[tuple[Sequence[str], Mapping[str, Any]]]:
    """Yield `(read paths, write request)` for each common HTTP key-value convention."""
    for path, method, body in product(KEY_PATHS, ("put", "post"), VALUE_BODIES):
        yield (path,), _make_request_spec(method, path, body)
    for verb, method, body in product(WRITE_ENDPOINTS, ("post", "put"), KEY_VALUE_BODIES):
        yield READ_PATHS, _make_request_spec(method, f"/{verb}", body)


def _make_request_spec(method: str, path: str, body: Mapping[str, Any]) -> Mapping[str, Any]:
    """Describe an HTTP request in the format of a plan, such as `{"put": path, ...}`.

    `body` has the request's other options, such as "json", which are copied to the result. The
    exception is a "query" entry, which is appended to `path`.
    """
    fields = {name: value for name, value in body.items() if name != "query"}
    return {method: path + body.get("query", ""), **fields}


async def _probe_http_candidate(
    http: NodeHttpConnection,
    read_paths: Sequence[str],
    write: Mapping[str, Any],
    pairs: KeyValuePairs,
) -> dict[str, Any] | None:
    """Test a guess at a server's HTTP API: write a value, and try to read it back.

    Args:
        http: A connection to the server.
        read_paths: The URL path templates at which to look for the value.
        write: The write request, as plan options such as `{"put": "/kv/{key}", ...}`.
        pairs: `(key, value)` pairs, of which only the first is written.

    Returns:
        The `client.http` options for `read` and `write`, or None if the value was not found.
    """
    (key, value), *_ = pairs
    placeholders = {"key": key, "value": value}
    try:
        write_response = await http.request(
            **render_request(convert_options(HttpRequest, write), placeholders)
        )
        if not write_response.is_success:
            return None
        for path in read_paths:
            read_response = await http.request("GET", render_value(path, placeholders, in_url=True))
            value_path = next(
                _find_value_paths(decode_stored_value(read_response.content.strip()), value), None
            )
            if value_path is not None and read_response.is_success:
                absent_response = await http.request(
                    "GET", render_value(path, {"key": ABSENT_KEY}, in_url=True)
                )
                if absent_response.status_code in TRANSIENT_STATUSES:
                    return None
                path_option = {"value_path": value_path} if value_path else {}
                read_spec = {
                    "get": path,
                    **path_option,
                    "not_found_on": absent_response.status_code,
                }
                return {"read": read_spec, "write": write}
    except httpx.HTTPError:
        pass
    return None


def _find_value_paths(document: Any, value: int, path: str = "") -> Iterator[str]:
    """Yield each path in a JSON document at which `value` appears, plain or in base64.

    >>> list(_find_value_paths({"node": {"key": "1", "value": "7907"}}, 7907))
    ['node.value']
    >>> list(_find_value_paths([{"Value": "NzkwNw=="}], 7907))
    ['0.Value:base64']
    """
    if str(document) == str(value):
        yield path
    elif document == b64encode(str(value).encode()).decode():
        yield path + BASE64_SUFFIX
    children = dict(enumerate(document)) if isinstance(document, list) else document
    for segment, child in children.items() if isinstance(children, dict) else ():
        yield from _find_value_paths(child, value, f"{path}.{segment}" if path else str(segment))


async def _can_write_and_read(
    protocol: DetectedProtocol, node: NodeAddress, pairs: KeyValuePairs
) -> bool:
    """Run the protocol's setup, write `pairs` to the node, and check that it returns them."""
    spec = convert_options(ClientOptions, protocol.options["client"])
    if spec.sql:
        await SqlClientFactory(spec.sql).run_setup(node)
    if "post_start" in protocol.options:
        post_start = convert_options(HttpRequest, protocol.options["post_start"])
        async with NodeHttpConnection(node, headers=spec.headers) as http:
            with suppress(httpx.HTTPError):  # If this fails, the write below fails too.
                await http.request(**render_request(post_start, {}))
    return (
        await try_write(protocol, node, pairs) and await has_values(protocol, node, pairs) is True
    )


async def try_write(
    protocol: DetectedProtocol, node: NodeAddress, pairs: KeyValuePairs = PROBE_PAIRS
) -> bool:
    """Write the `(key, value)` pairs to `node`, and return whether all writes succeeded.

    If `protocol` is that of a queue, the values are enqueued instead.
    """
    f = "enqueue" if protocol.workload == "queue" else "write"
    return all(op.type == OK for op in await _invoke_all(protocol, node, f, pairs))


async def has_values(
    protocol: DetectedProtocol, node: NodeAddress, pairs: KeyValuePairs = PROBE_PAIRS
) -> bool | None:
    """Read the keys in `pairs` from `node`, and return whether they have the paired values.

    Return None if a read fails. If `protocol` is that of a queue, the values are dequeued, and so
    removed.
    """
    f = "dequeue" if protocol.workload == "queue" else "read"
    completions = await _invoke_all(protocol, node, f, [(key, None) for key, _ in pairs])
    if any(op.type != OK for op in completions):
        return None
    return [op.value for op in completions] == [value for _, value in pairs]


async def _invoke_all(
    protocol: DetectedProtocol, node: NodeAddress, f: str, pairs: Sequence[tuple[int, Any]]
) -> Sequence[Op]:
    """Perform the operation `f` for each `(key, value)` pair, and return the completions."""
    client = await make_client_factory(
        convert_options(ClientOptions, protocol.options["client"])
    ).open(node)
    try:
        return [await client.invoke(invoke(f, v, key=k, process=0)) for k, v in pairs]
    finally:
        await client.close()


async def has_values_after_restart(protocol: DetectedProtocol, node: NodeAddress) -> bool:
    """Return whether a restarted node still has the values that `try_write` wrote to it.

    Polls the node until it responds. Returns True if it never does.
    """
    for _ in range(MAX_POLLS_AFTER_RESTART):
        is_present = await has_values(protocol, node)
        if is_present is not None:
            return is_present
        await asyncio.sleep(RETRY_DELAY_S)
    return True  # A real run will report that the node does not recover.


async def probe_replication(
    protocol: DetectedProtocol, node: NodeAddress, others: Mapping[str, NodeAddress]
) -> tuple[DetectedProtocol, Sequence[str], bool]:
    """Write to `node`, and check whether the values reach the other nodes.

    Returns:
        `(protocol, unreplicated, some_do_not_serve)`. `protocol` has `follow_redirects` set if the
            other nodes redirect writes. `unreplicated` names the nodes that respond without the
            values. `some_do_not_serve` is True if any other node fails to serve reads.
    """
    if protocol.workload == "queue" or not await try_write(protocol, node):
        return protocol, [], False
    unreplicated = dict(others)
    for _ in range(MAX_ROUNDS):
        unreplicated = {
            name: peer
            for name, peer in unreplicated.items()
            if await has_values(protocol, peer) is False
        }
        if not unreplicated:
            break
        await asyncio.sleep(RETRY_DELAY_S)
    some_do_not_serve = any(
        [await has_values(protocol, other) is None for other in others.values()]
    )
    completions = [
        op
        for other in others.values()
        for op in await _invoke_all(protocol, other, "write", PROBE_PAIRS)
    ]
    if any(re.search(r"status-30\d", str(op.error)) for op in completions):
        client = {**protocol.options["client"], "follow_redirects": True}
        protocol = replace(protocol, options={**protocol.options, "client": client})
    return protocol, list(unreplicated), some_do_not_serve


async def describe_response(node: NodeAddress) -> str:
    """Return a sentence that shows what an unrecognized server sends, or "" if nothing.

    The sentence quotes the server's greeting on a new connection, or else its response to an HTTP
    PUT.
    """
    with suppress(OSError, TimeoutError):
        async with asyncio.timeout(RETRY_DELAY_S):
            reader, writer = await asyncio.open_connection(node.address, node.ports["client"])
            try:
                if banner := await reader.read(60):
                    return f"On connection, it sends {banner.decode(errors='replace')!r}."
            finally:
                writer.close()
    with suppress(httpx.HTTPError):
        async with NodeHttpConnection(node, timeout_s=RETRY_DELAY_S) as http:
            response = await http.request("PUT", "/kv/1", json={"value": 1})
            return f"PUT /kv/1 returns status {response.status_code}: {response.text[:60]!r}."
    return ""
