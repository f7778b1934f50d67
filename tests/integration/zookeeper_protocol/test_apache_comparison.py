"""Compare the bundled ZooKeeper with Apache ZooKeeper, frame by frame, on generated requests."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from random import Random
from typing import Any

import pytest
from kazoo.protocol import serialization as wire
from kazoo.protocol.states import ZnodeStat
from kazoo.security import OPEN_ACL_UNSAFE

import weaklink
from tests.support.cluster_plans import bundled_zookeeper_plan
from tests.support.zookeeper_wire import NOTIFICATION_XID, RestoreWatches, WireSession

pytestmark = [pytest.mark.live, pytest.mark.real, pytest.mark.needs("system: zookeeper-server")]

SEQUENCES = 1_000
BURSTS = 12  # Per sequence. The requests of a burst are pipelined.
NAMES = ("", "/a", "/a", "/a", "/b", "/b", "/a/é", "/a/é/c", "/a0000000001", "/0000000000")
DATA = (None, b"", b"x", b"\x00\xff\xfe", bytes(300))
VERSIONS = (-1, -1, -1, -1, 0, 0, 1, 2, -2)
WRITES = (wire.Create, wire.Create2, wire.SetData, wire.Delete, wire.Transaction)


class RequestGenerator:
    """Generates requests for the znodes below `root`, independently of their results."""

    def __init__(self, root: str, rng: Random) -> None:
        self._rng = rng
        self.paths = [root + name for name in NAMES]

    def generate(self) -> Any:
        rng = self._rng
        path = rng.choice(self.paths)
        kind = rng.choices(("write", "query", "multi", "other"), (8, 8, 3, 1))[0]
        if kind == "write":
            return self._generate_write(rng.choice((wire.Create, wire.Create2)))
        if kind == "query":
            query = rng.choice((wire.Exists, wire.GetData, wire.GetChildren, wire.GetChildren2))
            return query(path, rng.random() < 0.7)
        if kind == "multi":
            ops = [self._generate_write(wire.Create) for _ in range(rng.randrange(4))]
            if rng.random() < 0.4:
                ops.insert(rng.randint(0, len(ops)), wire.CheckVersion(path, rng.choice(VERSIONS)))
            return wire.Transaction(ops)
        return rng.choice((wire.Sync, wire.GetACL))(path)

    def _generate_write(self, create: Any) -> Any:
        rng = self._rng
        path = rng.choice(self.paths[1:])
        kind = rng.choice(("create", "create", "set", "delete"))
        if kind == "set":
            return wire.SetData(rng.choice(self.paths), rng.choice(DATA), rng.choice(VERSIONS))
        if kind == "delete":
            return wire.Delete(path, rng.choice(VERSIONS))
        if rng.random() < 0.1:
            path = self.paths[0] + rng.choice(("/", "/", "/.", "/..", "/\x01", "/\U0001f600"))
        return create(path, rng.choice(DATA), OPEN_ACL_UNSAFE, rng.choice((0, 0, 0, 0, 1, 2, 3)))


def run_sequence(seed: int, addresses: Sequence[str]) -> list[tuple[Any, ...]]:
    """Run a sequence, and return `(request, error, value, length)` for each frame received."""
    rng = Random(seed)
    root = f"/sequence{seed}"
    generator = RequestGenerator(root, rng)
    paths = sorted(set(generator.paths))
    with closing(WireSession(addresses[seed % len(addresses)])) as session:
        zxids = [session.call(wire.Create(root, b"", OPEN_ACL_UNSAFE, 0)).zxid]
        for burst in range(BURSTS):
            requests = [generator.generate() for _ in range(rng.randint(1, 5))]
            zxids.append(session.call(*requests).zxid)
            if rng.random() < 0.08:
                session.move(addresses[burst % len(addresses)])
                watched = [rng.sample(paths, 2) for _ in range(3)]
                session.call(RestoreWatches(rng.choice(zxids), *watched))
        session.call(wire.Close())
    with closing(WireSession(addresses[0])) as observer:  # It sees which znodes have survived.
        observer.call(*(wire.GetChildren2(path, False) for path in paths))
        observer.call(wire.Close())
    return describe_frames(session, session) + describe_frames(observer, session)


def describe_frames(session: WireSession, writer: WireSession) -> list[tuple[Any, ...]]:
    """Remove the times, and replace each zxid with the number of the request that got it."""
    xids = {
        reply.zxid: reply.xid
        for reply in writer.replies
        if reply.xid != NOTIFICATION_XID
        and isinstance(writer.requests[reply.xid], (*WRITES, wire.Close))
    }

    def normalize(value: Any) -> Any:
        if isinstance(value, ZnodeStat):
            zxids = {name: xids[getattr(value, name)] for name in ("czxid", "mzxid", "pzxid")}
            owner = {0: "none", writer.id: "session"}[value.ephemeralOwner]
            return value._replace(ctime=0, mtime=0, ephemeralOwner=owner, **zxids)
        if isinstance(value, Exception):
            return type(value).__name__
        return [normalize(item) for item in value] if type(value) in (list, tuple) else value

    frames: list[tuple[Any, ...]] = []
    for reply in session.replies:
        request = "event" if reply.xid == NOTIFICATION_XID else session.requests[reply.xid]
        value = normalize(reply.value)
        if isinstance(request, RestoreWatches):
            request = request._replace(zxid=0)
        elif value and isinstance(request, wire.GetChildren):  # Their order is unspecified.
            value.sort()
        elif value and isinstance(request, wire.GetChildren2):
            value[0].sort()
        frames.append((request, reply.error, value, reply.length))
    # The final close deletes the ephemeral znodes in an unspecified order.
    start = len(frames) - 1
    while frames[start - 1][0] == "event":
        start -= 1
    frames[start:-1] = sorted(frames[start:-1])
    return frames


@pytest.mark.timeout(1800)
def test_generated_sequences_give_the_same_replies_and_events() -> None:
    errors: Counter[int] = Counter()
    events: Counter[int] = Counter()
    with (
        weaklink.start({"system": "zookeeper-server", "nodes": 1}) as apache,
        weaklink.start(bundled_zookeeper_plan()) as bundled,
    ):
        for seed in range(SEQUENCES):
            expected = run_sequence(seed, [apache.url()])
            actual = run_sequence(seed, bundled.url().split(","))
            assert actual == expected, f"sequence {seed}"
            errors.update(error for request, error, *_ in actual if request != "event")
            events.update(value.type for request, _, value, _ in actual if request == "event")
    sys.stdout.write(f"replies by error: {dict(errors)}; events by type: {dict(events)}\n")
    assert set(errors) == {0, -8, -101, -103, -108, -110, -111}
    assert set(events) == {1, 2, 3, 4}
