"""The equivalent requests for each operation on etcd, from https://etcd.io/docs/v3.5/learning/api/.

The functions build messages for the JSON gateway. Their keys and values are already encoded. A
*step* is an operation of a transaction, such as `{"request_put": ...}`.
"""

from __future__ import annotations

from base64 import b64decode
from random import Random
from typing import Any

from msgspec import json
from msgspec.structs import replace

from weaklink.harness.interfaces.features import Spelling
from weaklink.systems.databases.etcd.gateway import Message, encode_base64
from weaklink.systems.databases.spellings import OperationSpellings

ABSENT_KEY = encode_base64("absent")  # No client or task writes it.

_SPELLINGS = {
    "key": {
        "short-key": "The key of a register or a list has a few characters.",
        "long-key": "The key has a kilobyte.",
        "binary-key": "The key ends with bytes that are not UTF-8.",
    },
    "value": {
        "short-value": "A register or a list is stored as compact JSON.",
        "padded-value": "Spaces make the value larger than a page of the database file.",
    },
    "request": {
        "single-request": "An operation is a request of its own kind.",
        "txn-then": "It is the `success` branch of a transaction.",
        "txn-else": "It is the `failure` branch of a transaction whose condition is false.",
        "nested-txn": "It is inside two or three nested transactions.",
        "write-txn": "Its transaction also deletes an absent key, so even a read enters the log.",
    },
    "get": {
        "get-key": "Reads one key.",
        "get-range": "Reads a range that contains only the key.",
        "get-first": "Reads the first few keys from the key onwards.",
        "get-last": "Reads the last key up to the key, by sorting in descending order.",
        "get-filtered": "Reads the key with bounds on its revisions, which always hold.",
    },
    "revision": {
        "read-current": "An operation that only reads does so at the current revision.",
        "read-at-revision": "It asks for the current revision, and then reads at that revision.",
    },
    "put": {
        "put": "A plain put.",
        "put-prev-kv": "A put that returns the previous value.",
        "put-with-lease": "A put that attaches the key to a new lease, which never expires.",
        "put-ignore-lease": "A transaction that keeps the key's lease if the key exists.",
    },
    "delete": {
        "delete-key": "Deletes one key.",
        "delete-range": "Deletes a range that contains only the key.",
        "delete-prev-kv": "Deletes the key, and returns its value.",
        "delete-if-exists": "A transaction that deletes the key if it exists.",
        "delete-twice": "A transaction with two overlapping deletions.",
    },
    "cas": {
        "compare-value": "Compares the key's value, or its creation revision if it must be absent.",
        "compare-range": "Compares the values or versions in a range that contains only the key.",
        "compare-mod-revision": "Reads the key, and writes if its revision is still the same. "
        "Otherwise it compares again.",
    },
    "elements": {
        "list-prefix": "Reads a set with one range request.",
        "list-sorted": "The request sorts by a random field, in a random order.",
        "list-in-pages": "Requests with a `limit` read the set at the revision of the first.",
        "list-by-revision": "A transaction reads the older and the newer elements separately.",
    },
    "join": {
        "join-as-voter": "A new member votes at once.",
        "join-as-learner": "A new member is a learner, and is promoted when it has caught up.",
    },
}
_LOGGED_READS = ("nested-txn", "write-txn")  # etcd treats both as writes.
_KEY_SUFFIXES = {"short-key": b"", "long-key": b" " * 1024, "binary-key": b"\x00\xff"}
_VALUE_SUFFIXES = {"short-value": b"", "padded-value": b" " * 4096}
_SORT_TARGETS = ("KEY", "VERSION", "CREATE", "MOD", "VALUE")
_MAX_REVISION = 2**62


def list_spellings(has_serializable_reads: bool) -> list[Spelling]:
    """Return all spellings, with the default of each step first."""
    spellings = []
    for step, descriptions in _SPELLINGS.items():
        for name, description in descriptions.items():
            spelling = Spelling(name, description, step=step)
            if has_serializable_reads and name in _LOGGED_READS:
                spelling = replace(spelling, conflict="cannot perform serializable reads")
            spellings.append(spelling)
    return spellings


def encode_register_key(key: Any, choices: OperationSpellings) -> str:
    """Return the etcd key of a register or a list."""
    return encode_base64(f"k{key}".encode() + _KEY_SUFFIXES[choices.choose_for_key("key", key)])


def encode_register_value(key: Any, value: Any, choices: OperationSpellings) -> str:
    """Return the stored form of a value. Equal values of one key have equal forms."""
    return encode_base64(json.encode(value) + _VALUE_SUFFIXES[choices.choose_for_key("value", key)])


def encode_successor(key: str) -> str:
    """Return the first possible key after `key`."""
    return encode_base64(b64decode(key) + b"\0")


def wrap_step(step: Message, choices: OperationSpellings) -> tuple[Message, int]:
    """Return a step with the same effect, and the number of transactions that enclose `step`.

    At each level, the first response is that of the enclosed step.
    """
    match choices.choose("request"):
        case "txn-then":
            return _make_txn(success=[step]), 1
        case "txn-else":
            return _make_txn(compare=[_compare_exists(ABSENT_KEY)], failure=[step]), 1
        case "write-txn":
            return _make_txn(success=[step, {"request_delete_range": {"key": ABSENT_KEY}}]), 1
        case "nested-txn":
            depth = choices.rng.randint(2, 3)
            for _ in range(depth):
                if choices.rng.random() < 0.5:
                    step = _make_txn(success=[step])
                else:
                    step = _make_txn(compare=[_compare_exists(ABSENT_KEY)], failure=[step])
            return step, depth
    return step, 0


def make_get(key: str, choices: OperationSpellings) -> Message:
    """Return a range request whose result includes a register if it exists, and maybe others."""
    match choices.choose("get"):
        case "get-range":
            return _select_only(key)
        case "get-first":
            return {"key": key, "range_end": encode_base64("l"), "limit": choices.rng.randint(1, 3)}
        case "get-last":
            # The server sorts the whole range, so it has only the keys that share all but a digit.
            start = b64decode(key).rstrip(b" \x00\xff")[:-1]
            order = {"sort_target": "KEY", "sort_order": "DESCEND", "limit": 1}
            return {"key": encode_base64(start), "range_end": encode_successor(key), **order}
        case "get-filtered":
            return {"key": key, "min_create_revision": 1, "max_mod_revision": _MAX_REVISION}
    return {"key": key}


def make_put(key: str, value: str, spelling: str) -> Message:
    """Return a step that writes a key, in one of the spellings that need no new lease."""
    put = {"key": key, "value": value}
    match spelling:
        case "put-prev-kv":
            return {"request_put": {**put, "prev_kv": True}}
        case "put-ignore-lease":
            return _make_txn(
                compare=[_compare_exists(key)],
                success=[{"request_put": {**put, "ignore_lease": True}}],
                failure=[{"request_put": put}],
            )
    return {"request_put": put}


def make_delete(key: str, choices: OperationSpellings) -> Message:
    """Return a step that deletes a key, and succeeds if the key is absent."""
    delete_key = {"request_delete_range": {"key": key}}
    delete_range = {"request_delete_range": _select_only(key)}
    match choices.choose("delete"):
        case "delete-range":
            return delete_range
        case "delete-prev-kv":
            return {"request_delete_range": {"key": key, "prev_kv": True}}
        case "delete-if-exists":
            return _make_txn(compare=[_compare_exists(key)], success=[delete_key])
        case "delete-twice":
            return _make_txn(success=[delete_range, delete_key])
    return delete_key


def compare_value(key: str, expected: str | None, spelling: str) -> Message:
    """Return the condition that a key has a value, or is absent if `expected` is None."""
    if spelling == "compare-range":
        condition = {**_select_only(key), "result": "EQUAL"}
        is_absent = {"target": "VERSION", "version": "0"}
    else:
        condition = {"key": key, "result": "EQUAL"}
        is_absent = {"target": "CREATE", "create_revision": "0"}
    if expected is None:
        return condition | is_absent
    return condition | {"target": "VALUE", "value": expected}


def make_listing(keys: Message, spelling: str, rng: Random) -> list[Message]:
    """Return range requests that together return each of `keys` once, if they are atomic."""
    match spelling:
        case "list-sorted":
            order = rng.choice(("ASCEND", "DESCEND"))
            return [{**keys, "sort_target": rng.choice(_SORT_TARGETS), "sort_order": order}]
        case "list-by-revision":
            field = rng.choice(("mod_revision", "create_revision"))
            boundary = rng.randint(1, 1000)
            return [{**keys, f"max_{field}": boundary}, {**keys, f"min_{field}": boundary + 1}]
    return [keys]


def _make_txn(**fields: list[Message]) -> Message:
    return {"request_txn": fields}


def _compare_exists(key: str) -> Message:
    return {"key": key, "target": "VERSION", "result": "GREATER", "version": 0}


def _select_only(key: str) -> Message:
    return {"key": key, "range_end": encode_successor(key)}
