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

from weaklink.harness.contracts.stdio_node import Body, Service
from weaklink.harness.history.node_state import NodeId

KEPT = 32  # versions of a sequential store that may still be met
REPLICAS = 5  # of a last-write-wins store


def judge(body: Body, found: Any) -> tuple[Body, Any]:
    """The answer to a request that meets this value of its key (UNSET: none), and the key's new
    value (UNSET: it stays).

    >>> judge({"type": "cas", "key": 1, "from": 2, "to": 3}, 2)
    ({'type': 'cas_ok'}, 3)
    """
    f = body.get("type")
    if f == "write":
        return {"type": "write_ok"}, body["value"]
    if f not in ("read", "cas"):
        return _error(10, f"a key-value store has no {f!r}"), UNSET
    if found is UNSET and not (f == "cas" and body.get("create_if_not_exists")):
        return _error(20, "key does not exist"), UNSET
    if f == "read":
        return {"type": "read_ok", "value": found}, UNSET
    if found is not UNSET and found != body["from"]:
        return _error(22, f"current value {found!r} is not {body['from']!r}"), UNSET
    return {"type": "cas_ok"}, body["to"]


def _error(code: int, text: str) -> Body:
    return {"type": "error", "code": code, "text": text}


class Store:
    """A key-value store. `meet` says how a request finds its key, and keeps what it makes of it."""

    def answer(self, source: NodeId, body: Body) -> Body:
        """The answer to a request; one that lacks something is told so."""
        try:
            return self.meet(source, json.encode(body["key"]), body)
        except KeyError as missing:
            return _error(12, f"a {body.get('type')} needs {missing}")

    def meet(self, source: NodeId, key: bytes, body: Body) -> Body:
        """The answer."""
        raise NotImplementedError


class Linearizable(Store):
    """lin-kv: every request meets the newest value."""

    def __init__(self) -> None:
        self._values: dict[bytes, Any] = {}

    def meet(self, source: NodeId, key: bytes, body: Body) -> Body:
        """The answer by the newest value."""
        answer, new = judge(body, self._values.get(key, UNSET))
        if new is not UNSET:
            self._values[key] = new
        return answer


class Sequential(Store):
    """seq-kv: a request may meet a past state of the whole store, though none before the last that
    its program has met. What changes something happens to the newest."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._newest = 0  # the number of the state
        self._met: dict[NodeId, int] = {}
        self._versions: dict[
            bytes, list[tuple[int, Any]]
        ] = {}  # by key: (since which state, value)

    def meet(self, source: NodeId, key: bytes, body: Body) -> Body:
        """The answer by some state that is new enough."""
        oldest = max(self._met.get(source, 0), self._newest - KEPT + 1)
        state = self._rng.randint(oldest, self._newest)
        value = self._at(key, state)
        answer, new = judge(body, value)
        if new is not UNSET and new != value:
            state = self._newest
            answer, new = judge(body, self._at(key, state))
            if new is not UNSET:
                self._newest = state = state + 1
                versions = self._versions.get(key, [])
                since = [at for at, _ in versions if at <= state - KEPT]
                self._versions[key] = [*versions[max(len(since) - 1, 0) :], (state, new)]
        self._met[source] = state
        return answer

    def _at(self, key: bytes, state: int) -> Any:
        versions = reversed(self._versions.get(key, []))
        return next((value for since, value in versions if since <= state), UNSET)


class LastWriteWins(Store):
    """lww-kv: a request meets the value of any replica. At each of them, one replica tells another
    all that it knows; of two values the one with the later (Lamport) time stays, and of two with
    the same time that of the replica with the higher number."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._replicas: list[dict[bytes, tuple[tuple[int, int], Any]]] = [
            {} for _ in range(REPLICAS)
        ]
        self._clocks = [0] * REPLICAS

    def meet(self, source: NodeId, key: bytes, body: Body) -> Body:
        """The answer by some replica."""
        teller, hearer, asked = (self._rng.randrange(REPLICAS) for _ in range(3))
        heard = self._replicas[hearer]
        for name, entry in self._replicas[teller].items():
            if name not in heard or heard[name][0] < entry[0]:
                heard[name] = entry
        self._clocks[hearer] = max(self._clocks[hearer], self._clocks[teller])
        replica = self._replicas[asked]
        answer, new = judge(body, replica[key][1] if key in replica else UNSET)
        if new is not UNSET:
            self._clocks[asked] += 1
            replica[key] = ((self._clocks[asked], asked), new)
        return answer


class Timestamps:
    """lin-tso: numbers from 0 on, each given once."""

    def __init__(self) -> None:
        self._next = 0

    def answer(self, source: NodeId, body: Body) -> Body:
        """The next number."""
        if body.get("type") != "ts":
            return _error(10, f"lin-tso has no {body.get('type')!r}")
        self._next += 1
        return {"type": "ts_ok", "ts": self._next - 1}


def services(rng: Random) -> Mapping[NodeId, Service]:
    """All four, new."""
    return {
        "lin-kv": Linearizable(),
        "seq-kv": Sequential(rng),
        "lww-kv": LastWriteWins(rng),
        "lin-tso": Timestamps(),
    }
