"""The equivalent requests for each operation on etcd, from https://etcd.io/docs/v3.5/learning/api/.

The functions build messages for the JSON gateway. Their keys and values are already encoded. A
*request* is an operation of a transaction, such as `{"request_put": ...}`.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Callable
from random import Random
from typing import Any

from msgspec import json

from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.etcd.gateway import Message, encode_base64
from weaklink.systems.databases.etcd.options import EtcdOptions
from weaklink.systems.databases.spellings import OperationSpellings, Spelling, Step

ABSENT_KEY = encode_base64("absent")  # No client or task writes it.
_SORT_TARGETS = ("KEY", "VERSION", "CREATE", "MOD", "VALUE")
_MAX_REVISION = 2**62
# For the requests that etcd treats as writes, even if they only read.
_LINEARIZABLE_READS = Requirement[EtcdOptions](
    "cannot perform serializable reads",
    lambda deployment: not deployment.options.has_serializable_reads,
)


def encode_register_key(key: Any, choices: OperationSpellings) -> str:
    """Return the etcd key of a register or a list."""
    return encode_base64(f"k{key}".encode() + choices.choose_for_key(KEY, key).payload)


def encode_register_value(key: Any, value: Any, choices: OperationSpellings) -> str:
    """Return the stored form of a value. Equal values of one key have equal forms."""
    return encode_base64(json.encode(value) + choices.choose_for_key(VALUE, key).payload)


def encode_successor(key: str) -> str:
    """Return the first possible key after `key`."""
    return encode_base64(b64decode(key) + b"\0")


def make_get(key: str, choices: OperationSpellings) -> Message:
    """Return a range request whose result includes a register if it exists, and maybe others."""
    return choices.choose(GET).payload(key, choices.rng)


def make_delete(key: str, choices: OperationSpellings) -> Message:
    """Return a request that deletes a key, and succeeds if the key is absent."""
    return choices.choose(DELETE).payload(key)


def _make_txn(**fields: list[Message]) -> Message:
    return {"request_txn": fields}


def _compare_exists(key: str) -> Message:
    return {"key": key, "target": "VERSION", "result": "GREATER", "version": 0}


def _select_only(key: str) -> Message:
    return {"key": key, "range_end": encode_successor(key)}


def _wrap_in_else(request: Message) -> Message:
    return _make_txn(compare=[_compare_exists(ABSENT_KEY)], failure=[request])


def _nest(request: Message, rng: Random) -> tuple[Message, int]:
    depth = rng.randint(2, 3)
    for _ in range(depth):
        request = _make_txn(success=[request]) if rng.random() < 0.5 else _wrap_in_else(request)
    return request, depth


def _get_last(key: str, rng: Random) -> Message:
    # The server sorts the whole range, so it has only the keys that share all but a digit.
    start = b64decode(key).rstrip(b" \x00\xff")[:-1]
    order = {"sort_target": "KEY", "sort_order": "DESCEND", "limit": 1}
    return {"key": encode_base64(start), "range_end": encode_successor(key), **order}


def _put_keeping_lease(put: Message) -> Message:
    return _make_txn(
        compare=[_compare_exists(put["key"])],
        success=[{"request_put": {**put, "ignore_lease": True}}],
        failure=[{"request_put": put}],
    )


def _delete_key(key: str) -> Message:
    return {"request_delete_range": {"key": key}}


def _delete_range(key: str) -> Message:
    return {"request_delete_range": _select_only(key)}


def _compare_key(key: str, expected: str | None) -> Message:
    if expected is None:
        return {"key": key, "result": "EQUAL", "target": "CREATE", "create_revision": "0"}
    return {"key": key, "result": "EQUAL", "target": "VALUE", "value": expected}


def _compare_range(key: str, expected: str | None) -> Message:
    if expected is None:
        return {**_select_only(key), "result": "EQUAL", "target": "VERSION", "version": "0"}
    return {**_select_only(key), "result": "EQUAL", "target": "VALUE", "value": expected}


def _list_sorted(keys: Message, rng: Random) -> list[Message]:
    order = rng.choice(("ASCEND", "DESCEND"))
    return [{**keys, "sort_target": rng.choice(_SORT_TARGETS), "sort_order": order}]


def _list_by_revision(keys: Message, rng: Random) -> list[Message]:
    field = rng.choice(("mod_revision", "create_revision"))
    boundary = rng.randint(1, 1000)
    return [{**keys, f"max_{field}": boundary}, {**keys, f"min_{field}": boundary + 1}]


# The suffix of a key, and that of a value.
KEY = Step[bytes](
    "key",
    Spelling("short-key", "The key of a register or a list has a few characters.", b""),
    Spelling("long-key", "The key has a kilobyte.", b" " * 1024),
    Spelling("binary-key", "The key ends with bytes that are not UTF-8.", b"\x00\xff"),
)
VALUE = Step[bytes](
    "value",
    Spelling("short-value", "A register or a list is stored as compact JSON.", b""),
    Spelling(
        "padded-value",
        "Spaces make the value larger than a page of the database file.",
        b" " * 4096,
    ),
)
# Returns a request with the same effect, and the number of transactions that enclose the original.
# At each level, the first response is that of the enclosed request.
REQUEST = Step[Callable[[Message, Random], tuple[Message, int]]](
    "request",
    Spelling(
        "single-request",
        "An operation is a request of its own kind.",
        lambda request, rng: (request, 0),
    ),
    Spelling(
        "txn-then",
        "It is the `success` branch of a transaction.",
        lambda request, rng: (_make_txn(success=[request]), 1),
    ),
    Spelling(
        "txn-else",
        "It is the `failure` branch of a transaction whose condition is false.",
        lambda request, rng: (_wrap_in_else(request), 1),
    ),
    Spelling(
        "nested-txn",
        "It is inside two or three nested transactions.",
        _nest,
        needs=(_LINEARIZABLE_READS,),
    ),
    Spelling(
        "write-txn",
        "Its transaction also deletes an absent key, so even a read enters the log.",
        lambda request, rng: (_make_txn(success=[request, _delete_key(ABSENT_KEY)]), 1),
        needs=(_LINEARIZABLE_READS,),
    ),
)
GET = Step[Callable[[str, Random], Message]](
    "get",
    Spelling("get-key", "Reads one key.", lambda key, rng: {"key": key}),
    Spelling(
        "get-range", "Reads a range that contains only the key.", lambda key, rng: _select_only(key)
    ),
    Spelling(
        "get-first",
        "Reads the first few keys from the key onwards.",
        lambda key, rng: {"key": key, "range_end": encode_base64("l"), "limit": rng.randint(1, 3)},
    ),
    Spelling(
        "get-last", "Reads the last key up to the key, by sorting in descending order.", _get_last
    ),
    Spelling(
        "get-filtered",
        "Reads the key with bounds on its revisions, which always hold.",
        lambda key, rng: {"key": key, "min_create_revision": 1, "max_mod_revision": _MAX_REVISION},
    ),
)
READ_AT_REVISION = Spelling(
    "read-at-revision", "It asks for the current revision, and then reads at that revision.", None
)
REVISION = Step(
    "revision",
    Spelling("read-current", "An operation that only reads does so at the current revision.", None),
    READ_AT_REVISION,
)
# Returns the request for the fields `key` and `value`. Without one, the client grants a lease.
PUT = Step[Callable[[Message], Message] | None](
    "put",
    Spelling("put", "A plain put.", lambda put: {"request_put": put}),
    Spelling(
        "put-prev-kv",
        "A put that returns the previous value.",
        lambda put: {"request_put": {**put, "prev_kv": True}},
    ),
    Spelling(
        "put-with-lease", "A put that attaches the key to a new lease, which never expires.", None
    ),
    Spelling(
        "put-ignore-lease",
        "A transaction that keeps the key's lease if the key exists.",
        _put_keeping_lease,
    ),
)
DELETE = Step[Callable[[str], Message]](
    "delete",
    Spelling("delete-key", "Deletes one key.", _delete_key),
    Spelling("delete-range", "Deletes a range that contains only the key.", _delete_range),
    Spelling(
        "delete-prev-kv",
        "Deletes the key, and returns its value.",
        lambda key: {"request_delete_range": {"key": key, "prev_kv": True}},
    ),
    Spelling(
        "delete-if-exists",
        "A transaction that deletes the key if it exists.",
        lambda key: _make_txn(compare=[_compare_exists(key)], success=[_delete_key(key)]),
    ),
    Spelling(
        "delete-twice",
        "A transaction with two overlapping deletions.",
        lambda key: _make_txn(success=[_delete_range(key), _delete_key(key)]),
    ),
)
# Returns the condition that a key has a value, or is absent if that is None. Without one, the
# client reads the key first.
CAS = Step[Callable[[str, str | None], Message] | None](
    "cas",
    Spelling(
        "compare-value",
        "Compares the key's value, or its creation revision if it must be absent.",
        _compare_key,
    ),
    Spelling(
        "compare-range",
        "Compares the values or versions in a range that contains only the key.",
        _compare_range,
    ),
    Spelling(
        "compare-mod-revision",
        "Reads the key, and writes if its revision is still the same. Otherwise it compares again.",
        None,
    ),
)
# Returns range requests that together return each key of a range once, if they are atomic. Without
# one, the client reads in pages.
ELEMENTS = Step[Callable[[Message, Random], list[Message]] | None](
    "elements",
    Spelling("list-prefix", "Reads a set with one range request.", lambda keys, rng: [keys]),
    Spelling(
        "list-sorted", "The request sorts by a random field, in a random order.", _list_sorted
    ),
    Spelling(
        "list-in-pages", "Requests with a `limit` read the set at the revision of the first.", None
    ),
    Spelling(
        "list-by-revision",
        "A transaction reads the older and the newer elements separately.",
        _list_by_revision,
    ),
)
JOIN_AS_LEARNER = Spelling(
    "join-as-learner", "A new member is a learner, and is promoted when it has caught up.", None
)
JOIN = Step("join", Spelling("join-as-voter", "A new member votes at once.", None), JOIN_AS_LEARNER)
STEPS = (KEY, VALUE, REQUEST, GET, REVISION, PUT, DELETE, CAS, ELEMENTS, JOIN)
