"""Maelstrom's built-in services: lin-kv, seq-kv, lww-kv and lin-tso.

The first three are key-value stores with linearizable, sequential and last-write-wins consistency.
The last is a timestamp oracle.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any

from msgspec import UNSET, json

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.stdio_node import BuiltinService, MessageBody

MAX_RETAINED_VERSIONS = 32  # The number of recent states that seq-kv may read from.
LWW_REPLICA_COUNT = 5


def apply_kv_request(body: MessageBody, current: Any) -> tuple[MessageBody, Any]:
    """Apply a read, write or cas request to a key's `current` value (UNSET if it has none).

    Return the response and the key's new value, which is UNSET if nothing was written.

    >>> apply_kv_request({"type": "cas", "key": 1, "from": 2, "to": 3}, 2)
    ({'type': 'cas_ok'}, 3)
    """
    f = body.get("type")
    if f == "write":
        return {"type": "write_ok"}, body["value"]
    if f not in ("read", "cas"):
        return _make_error(10, f"a key-value store does not support the request type {f!r}"), UNSET
    if current is UNSET and not (f == "cas" and body.get("create_if_not_exists")):
        return _make_error(20, "key does not exist"), UNSET
    if f == "read":
        return {"type": "read_ok", "value": current}, UNSET
    if current is not UNSET and current != body["from"]:
        return _make_error(22, f"current value {current!r} is not {body['from']!r}"), UNSET
    return {"type": "cas_ok"}, body["to"]


def _make_error(code: int, text: str) -> MessageBody:
    return {"type": "error", "code": code, "text": text}


class KvService:
    """The base class of the key-value services. `execute` defines the consistency model."""

    def handle_request(self, source: NodeId, body: MessageBody) -> MessageBody:
        """Execute the key-value request `body` from `source`, and return the response.

        If a required field is missing, the response is Maelstrom's "malformed request" error (code
        12).
        """
        try:
            return self.execute(source, json.encode(body["key"]), body)
        except KeyError as missing:
            return _make_error(12, f"a {body.get('type')} request requires the field {missing}")

    def execute(self, source: NodeId, key: bytes, body: MessageBody) -> MessageBody:
        """Execute the request `body` from the node `source`, and return the response's body.

        `key` is the request's key, encoded as JSON.
        """
        raise NotImplementedError


class LinearizableKvService(KvService):
    """The lin-kv service, in which every request sees the latest value."""

    def __init__(self) -> None:
        self._values: dict[bytes, Any] = {}

    def execute(self, source: NodeId, key: bytes, body: MessageBody) -> MessageBody:
        """Execute a read, write or cas on the key's latest value, and return the response."""
        response, new_value = apply_kv_request(body, self._values.get(key, UNSET))
        if new_value is not UNSET:
            self._values[key] = new_value
        return response


class SequentialKvService(KvService):
    """The seq-kv service, in which a request may see a past state of the whole store.

    A node never sees an older state than it saw before. Changes always apply to the latest state.
    """

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._latest_version = 0  # Counts the writes to all keys.
        self._last_seen_version: dict[NodeId, int] = {}
        # For each key: (store version of the write, value), oldest first.
        self._versions: dict[bytes, list[tuple[int, Any]]] = {}

    def execute(self, source: NodeId, key: bytes, body: MessageBody) -> MessageBody:
        """Execute a request on a random recent version of the store, and return the response.

        The version is no older than the last one that `source` saw. A request that changes a value
        uses the latest version.
        """
        oldest = max(
            self._last_seen_version.get(source, 0), self._latest_version - MAX_RETAINED_VERSIONS + 1
        )
        version = self._rng.randint(oldest, self._latest_version)
        value = self._read_at(key, version)
        response, new_value = apply_kv_request(body, value)
        if new_value is not UNSET and new_value != value:
            version = self._latest_version
            response, new_value = apply_kv_request(body, self._read_at(key, version))
            if new_value is not UNSET:
                self._latest_version = version = version + 1
                versions = self._versions.get(key, [])
                expired = [
                    written_at
                    for written_at, _ in versions
                    if written_at <= version - MAX_RETAINED_VERSIONS
                ]
                self._versions[key] = [*versions[max(len(expired) - 1, 0) :], (version, new_value)]
        self._last_seen_version[source] = version
        return response

    def _read_at(self, key: bytes, version: int) -> Any:
        """Return the value of `key` as of the store's `version`, or UNSET if it had none."""
        versions = reversed(self._versions.get(key, []))
        return next((value for written_at, value in versions if written_at <= version), UNSET)


class LastWriteWinsKvService(KvService):
    """The lww-kv service, in which each request goes to a random replica.

    Before each request, one random replica gossips its state to another. The value with the higher
    Lamport timestamp wins, and the higher replica number breaks ties.
    """

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._replicas: list[dict[bytes, tuple[tuple[int, int], Any]]] = [
            {} for _ in range(LWW_REPLICA_COUNT)
        ]
        self._clocks = [0] * LWW_REPLICA_COUNT

    def execute(self, source: NodeId, key: bytes, body: MessageBody) -> MessageBody:
        """Execute a request on a random replica, and return the response.

        Before that, one random replica copies its newer values to another, so that the replicas
        converge over time. `body` is the request, and `key` is the request's key, encoded as JSON.
        """
        sender, receiver, target = (self._rng.randrange(LWW_REPLICA_COUNT) for _ in range(3))
        receiver_data = self._replicas[receiver]
        for gossip_key, entry in self._replicas[sender].items():
            if gossip_key not in receiver_data or receiver_data[gossip_key][0] < entry[0]:
                receiver_data[gossip_key] = entry
        self._clocks[receiver] = max(self._clocks[receiver], self._clocks[sender])
        replica = self._replicas[target]
        response, new_value = apply_kv_request(body, replica[key][1] if key in replica else UNSET)
        if new_value is not UNSET:
            self._clocks[target] += 1
            replica[key] = ((self._clocks[target], target), new_value)
        return response


class TimestampOracle:
    """The lin-tso service, which issues increasing timestamps from 0."""

    def __init__(self) -> None:
        self._next = 0

    def handle_request(self, source: NodeId, body: MessageBody) -> MessageBody:
        """Return a response with the next timestamp."""
        if body.get("type") != "ts":
            return _make_error(
                10, f"lin-tso does not support the request type {body.get('type')!r}"
            )
        self._next += 1
        return {"type": "ts_ok", "ts": self._next - 1}


def create_services(rng: Random) -> Mapping[NodeId, BuiltinService]:
    """Create new instances of Maelstrom's four services, keyed by node name."""
    return {
        "lin-kv": LinearizableKvService(),
        "seq-kv": SequentialKvService(rng),
        "lww-kv": LastWriteWinsKvService(rng),
        "lin-tso": TimestampOracle(),
    }
