"""What a program speaks that nobody has described: a protocol that many programs share, or a usual
way to write a key over HTTP and to read it again. Each is tried on a node that runs, with values of
its own."""

from __future__ import annotations

import asyncio
import re
from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import product
from typing import Any

import httpx
import yaml
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.options import convert_options
from weaklink.harness.contracts.external_system import NodeAddress, value_of
from weaklink.harness.contracts.requests import HttpRequest
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.systems.external.client_config import ClientOptions, client_factory
from weaklink.systems.external.clients.http import render_request
from weaklink.systems.external.clients.http_transport import Connection
from weaklink.systems.external.clients.sql import BySql
from weaklink.systems.external.clients.template import BASE64, filled

Pairs = tuple[tuple[int, int], ...]  # keys and values


class Found(Struct, frozen=True):
    """What a program speaks, and how it is asked: `options` of its system, which are `client` and
    what that needs; and the workload that they allow."""

    speaks: str
    options: Mapping[str, Any]
    workload: str = "register"


# As in a system's file, with `speaks`, and `workload` where that is not `register`.
BY_LINES = r"""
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
BY_HTTP = """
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

ROOTS = ("kv", "keys", "key", "store", "data", "db", "cache", "items")
PATHS = (
    *(f"/{root}/{{key}}" for root in ROOTS),
    *(f"{first}/{root}/k{{key}}" for first in ("/v1", "/v2", "/api") for root in ROOTS[:3]),
    "/{key}",
)
VALUES: tuple[Mapping[str, Any], ...] = (  # where the key stands in the path
    {"json": {"value": "{value}"}},
    {"json": {"value": "{value:text}"}},
    {"text": "{value}"},
    {"query": "?value={value}"},
)
VERBS = ("set", "put", "write", "kv")
READS = ("/get?key=k{key}", "/get/k{key}", "/read?key=k{key}", "/kv?key=k{key}", "/kv/k{key}")
PAIRS: tuple[Mapping[str, Any], ...] = (
    {"json": {"key": "k{key}", "value": "{value}"}},
    {"json": {"key": "k{key}", "value": "{value:text}"}},
    {"query": "?key=k{key}&value={value}"},
)
LATER = ((9001, 799_701), (9002, 799_702))  # what is written once it is known how
NEVER = 424_243  # a key that nobody writes
ROUNDS = 4  # some elect a leader first, or say that it is done before it can be read
PAUSE = 1.0  # seconds between them
STARTING = 20  # times to ask a node that was started again, and may still read its log
LIMIT = 3.0  # seconds for a way that is no way of this program


async def guess(place: NodeAddress) -> Found | None:
    """How the program at this node is asked; None where no way works."""
    try:
        async with Connection(place, limit=1.0) as http:
            await http.request("GET", "/")
    except httpx.HTTPError as error:  # no answer, or none of HTTP's
        by_lines = await _first_that_works(BY_LINES, place)
        if by_lines or isinstance(error, httpx.TimeoutException):  # each way would take as long
            return by_lines
    async with Connection(place, limit=1.0) as http:
        for _ in range(ROUNDS):
            for number, (reads, write) in enumerate(_usual()):
                if call := await _http(http, reads, write, pairs(number)):
                    plain = Found("HTTP", {"client": {"http": call}})
                    if await _works(plain, place, pairs(number)):
                        return plain
            if known := await _first_that_works(BY_HTTP, place):
                return known
            await asyncio.sleep(PAUSE)
    return None


async def _first_that_works(known: str, place: NodeAddress) -> Found | None:
    for number, given in enumerate(yaml.safe_load(known), start=1_000):
        speaks, workload = given.pop("speaks"), given.pop("workload", "register")
        found = Found(speaks, given, workload)
        with suppress(TimeoutError, InfrastructureError):
            async with asyncio.timeout(LIMIT):
                if await _works(found, place, pairs(number)):
                    return found
    return None


def pairs(number: int) -> Pairs:
    """Two keys and their values, which no answer has by chance. Each way that is tried has its own,
    in each round the same: so none is taken for another, whose values may be there only later.

    >>> pairs(0), pairs(1)
    (((1, 790701), (2, 790702)), ((3, 790703), (4, 790704)))
    """
    return tuple((key, 790_700 + key) for key in (2 * number + 1, 2 * number + 2))


def _usual() -> Iterator[tuple[Sequence[str], Mapping[str, Any]]]:
    """Usual ways to write over HTTP, each with paths at which the value may be read again."""
    for path, method, body in product(PATHS, ("put", "post"), VALUES):
        yield (path,), _request(method, path, body)
    for verb, method, body in product(VERBS, ("post", "put"), PAIRS):
        yield READS, _request(method, f"/{verb}", body)


def _request(method: str, path: str, body: Mapping[str, Any]) -> Mapping[str, Any]:
    sent = {name: part for name, part in body.items() if name != "query"}
    return {method: path + body.get("query", ""), **sent}


async def _http(
    http: Connection, reads: Sequence[str], write: Mapping[str, Any], written: Pairs
) -> dict[str, Any] | None:
    """Requests that read and write, where what is written so is read at one of the paths."""
    (key, value), *_ = written
    words = {"key": key, "value": value}
    try:
        done = await http.request(**render_request(convert_options(HttpRequest, write), words))
        if not done.is_success:
            return None
        for path in reads:
            read = await http.request("GET", filled(path, words, in_url=True))
            way = next(_ways(value_of(read.content.strip()), value), None)
            if way is not None and read.is_success:
                absent = await http.request("GET", filled(path, {"key": NEVER}, in_url=True))
                where = {"value_path": way} if way else {}
                asks = {"get": path, **where, "not_found_on": absent.status_code}
                return {"read": asks, "write": write}
    except httpx.HTTPError:
        pass
    return None


def _ways(said: Any, value: int, way: str = "") -> Iterator[str]:
    """The ways that lead to a value in an answer.

    >>> list(_ways({"node": {"key": "1", "value": "7907"}}, 7907))
    ['node.value']
    >>> list(_ways([{"Value": "NzkwNw=="}], 7907))
    ['0.Value:base64']
    """
    if str(said) == str(value):
        yield way
    elif said == b64encode(str(value).encode()).decode():
        yield way + BASE64
    inner = dict(enumerate(said)) if isinstance(said, list) else said
    for step, part in inner.items() if isinstance(inner, dict) else ():
        yield from _ways(part, value, f"{way}.{step}" if way else str(step))


async def _works(found: Found, place: NodeAddress, written: Pairs) -> bool:
    """Whether what is written at a node is read there again."""
    spec = convert_options(ClientOptions, found.options["client"])
    if spec.sql:
        await BySql(spec.sql).prepare(place)
    if "post_start" in found.options:
        after = convert_options(HttpRequest, found.options["post_start"])
        async with Connection(place, limit=1.0, headers=spec.headers) as http:
            with suppress(httpx.HTTPError):  # the next step says whether it is there
                await http.request(**render_request(after, {}))
    return await put(found, place, written) and await holds(found, place, written) is True


async def put(found: Found, place: NodeAddress, written: Pairs = LATER) -> bool:
    """Whether a node takes these values."""
    write = "enqueue" if found.workload == "queue" else "write"
    return all(op.type == OK for op in await _asked(found, place, write, written))


async def holds(found: Found, place: NodeAddress, written: Pairs = LATER) -> bool | None:
    """Whether a node gives back these values, which were put there or elsewhere; None where it does
    not answer, or refuses to."""
    read = "dequeue" if found.workload == "queue" else "read"
    done = await _asked(found, place, read, [(key, None) for key, _ in written])
    if any(op.type != OK for op in done):
        return None
    return [op.value for op in done] == [value for _, value in written]


async def _asked(
    found: Found, place: NodeAddress, f: str, asked: Sequence[tuple[int, Any]]
) -> Sequence[Op]:
    """What comes of this operation at a node, for these keys and values."""
    client = await client_factory(convert_options(ClientOptions, found.options["client"])).open(
        place
    )
    try:
        return [await client.invoke(invoke(f, v, key=k, process=0)) for k, v in asked]
    finally:
        await client.close()


async def keeps(found: Found, place: NodeAddress) -> bool:
    """Whether a node that was told something and then killed still has it, once it answers."""
    for _ in range(STARTING):
        has_it = await holds(found, place)
        if has_it is not None:
            return has_it
        await asyncio.sleep(PAUSE)
    return True  # that it does not serve any more is for a run to say


async def elsewhere(
    found: Found, place: NodeAddress, others: Mapping[str, NodeAddress]
) -> tuple[Found, Sequence[str], bool]:
    """Which other nodes answer, and do not have what this one was told: they know nothing of it;
    and whether some leave answers to this one. Where they send clients there, clients are to
    follow."""
    if found.workload == "queue" or not await put(found, place):
        return found, [], False
    apart = dict(others)
    for _ in range(ROUNDS):
        apart = {name: it for name, it in apart.items() if await holds(found, it) is False}
        if not apart:
            break
        await asyncio.sleep(PAUSE)
    is_led = any([await holds(found, other) is None for other in others.values()])
    done = [op for other in others.values() for op in await _asked(found, other, "write", LATER)]
    if any(re.search(r"status-30\d", str(op.error)) for op in done):
        client = {**found.options["client"], "follow_redirects": True}
        found = replace(found, options={**found.options, "client": client})
    return found, list(apart), is_led


async def greeting(place: NodeAddress) -> str:
    """In a sentence, what a program says to whoever comes; "" where it says nothing."""
    with suppress(OSError, TimeoutError):
        async with asyncio.timeout(PAUSE):
            reader, writer = await asyncio.open_connection(place.address, place.ports["client"])
            try:
                if said := await reader.read(60):
                    return f"It greets with {said.decode(errors='replace')!r}."
            finally:
                writer.close()
    with suppress(httpx.HTTPError):
        async with Connection(place, limit=PAUSE) as http:
            done = await http.request("PUT", "/kv/1", json={"value": 1})
            return f"PUT /kv/1 is answered with {done.status_code}: {done.text[:60]!r}."
    return ""
