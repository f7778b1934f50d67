"""Maelstrom's services, which its programs may ask: lin-kv, seq-kv, lww-kv and lin-tso.

The first three are key-value stores. They differ in which value of a key a request meets: the
newest; one not older than what the same program has met; or that of one of several replicas, which
tell one another only now and then.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any

from msgspec import UNSET, json

from weaklink.harness.contracts.stdio_node import BuiltinService, MessageBody
from weaklink.harness.history.node_state import NodeId

MAX_RETAINED_VERSIONS = 32  # versions of a sequential store that may still be met
LWW_REPLICA_COUNT = 5  # of a last-write-wins store


def apply_kv_request(body: MessageBody, current: Any) -> tuple[MessageBody, Any]:
    """The answer to a request that meets this value of its key (UNSET: none), and the key's new
    value (UNSET: it stays).

    >>> apply_kv_request({"type": "cas", "key": 1, "from": 2, "to": 3}, 2)
    ({'type': 'cas_ok'}, 3)
    """
    f = body.get("type")
    if f == "write":
        return {"type": "write_ok"}, body["value"]
    if f not in ("read", "cas"):
        return _make_error(10, f"a key-value store has no {f!r}"), UNSET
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
    """A key-value store. `execute` says how a request finds its key, and keeps what it makes of it."""

    def handle_request(self, source: NodeId, body: MessageBody) -> MessageBody:
        """The answer to a request; one that lacks something is told so."""
        try:
            return self.execute(source, json.encode(body["key"]), body)
        except KeyError as missing:
            return _make_error(12, f"a {body.get('type')} needs {missing}")

    def execute(self, source: NodeId, key: bytes, body: MessageBody) -> MessageBody:
        """The answer."""
        raise NotImplementedError


class LinearizableKvService(KvService):
    """lin-kv: every request meets the newest value."""

    def __init__(self) -> None:
        self._values: dict[bytes, Any] = {}

    def execute(self, source: NodeId, key: bytes, body: MessageBody) -> MessageBody:
        """The answer by the newest value."""
        response, new_value = apply_kv_request(body, self._values.get(key, UNSET))
        if new_value is not UNSET:
            self._values[key] = new_value
        return response


class SequentialKvService(KvService):
    """seq-kv: a request may meet a past state of the whole store, though none before the last that
    its program has met. What changes something happens to the newest."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._latest_version = 0  # the number of the state
        self._last_seen_version: dict[NodeId, int] = {}
        # by key: (since which state, value)
        self._versions: dict[bytes, list[tuple[int, Any]]] = {}

    def execute(self, source: NodeId, key: bytes, body: MessageBody) -> MessageBody:
        """The answer by some state that is new enough."""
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
        versions = reversed(self._versions.get(key, []))
        return next((value for written_at, value in versions if written_at <= version), UNSET)


class LastWriteWinsKvService(KvService):
    """lww-kv: a request meets the value of any replica. At each of them, one replica tells another
    all that it knows; of two values the one with the later (Lamport) time stays, and of two with
    the same time that of the replica with the higher number."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._replicas: list[dict[bytes, tuple[tuple[int, int], Any]]] = [
            {} for _ in range(LWW_REPLICA_COUNT)
        ]
        self._clocks = [0] * LWW_REPLICA_COUNT

    def execute(self, source: NodeId, key: bytes, body: MessageBody) -> MessageBody:
        """The answer by some replica."""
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
    """lin-tso: numbers from 0 on, each given once."""

    def __init__(self) -> None:
        self._next = 0

    def handle_request(self, source: NodeId, body: MessageBody) -> MessageBody:
        """The next number."""
        if body.get("type") != "ts":
            return _make_error(10, f"lin-tso has no {body.get('type')!r}")
        self._next += 1
        return {"type": "ts_ok", "ts": self._next - 1}


def create_services(rng: Random) -> Mapping[NodeId, BuiltinService]:
    """All four, new."""
    return {
        "lin-kv": LinearizableKvService(),
        "seq-kv": SequentialKvService(rng),
        "lww-kv": LastWriteWinsKvService(rng),
        "lin-tso": TimestampOracle(),
    }
