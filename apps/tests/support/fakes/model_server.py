"""A model of a server whose correct verdict on recovery is known."""

from __future__ import annotations

from random import Random

from msgspec.structs import replace

from weaklink.apps.services.checkers.attempts import ClientPlacement
from weaklink.apps.services.checkers.recovery import CustomOperationWatcher, OperationSample
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, NEMESIS, Op, fail, invoke, ok

NODES = ("n1", "n2", "n3")
DEFECTS = ("down", "operation", "node", "operation at node", "key", "trickle")
CUSTOM_DEFECTS = ("rare errors", "jam")


class ModelServer:
    """A server that is killed once. Whether it recovers is known: it does unless it has a defect.

    A correct server may start slowly, restart slowly, serve only at its leader, lose some requests
    all the time, and reject some writes.
    """

    def __init__(self, rng: Random, defect: str) -> None:
        self._rng = rng
        self._defect = defect
        self._started = rng.choice((0, SECOND))
        self.killed = rng.randint(6, 8) * SECOND
        self.restarted = self.killed + rng.randint(1, 3) * SECOND
        self._ready = self.restarted + rng.choice((0, 1, 3, 12)) * SECOND
        self._jammed = rng.randrange(3 * SECOND, self.restarted)
        self._conflicts = rng.choice((0, 0.3))
        self._requests = 0

    def respond(self, op: Op, node: str) -> Op:
        self._requests += 1
        is_hit = {
            "down": True,
            "operation": op.f == "write",
            "node": node == "n2",
            "operation at node": (op.f, node) == ("write", "n2"),
            "key": op.key == 1,
            "trickle": self._rng.random() < 0.85,
            "rare errors": self._requests % 10 == 0,
        }.get(self._defect, False)
        if op.time < self._started or self.killed <= op.time < self._ready:
            return fail(op, "unavailable", served=False)
        if is_hit and op.time >= self._ready:
            return fail(op, "status-500", served=False)
        is_jammed = self._defect == "jam" and op.time >= self._jammed
        if op.f == "write" and (is_jammed or self._rng.random() < self._conflicts):
            return fail(op, "status-409", served=True)
        return ok(op, op.value)


def run_model(seed: int, defect: str) -> tuple[History, ClientPlacement]:
    """Run clients for as long as the watcher asks."""
    rng = Random(seed)
    server = ModelServer(rng, defect)
    placement = ClientPlacement(NODES, rng.randint(3, 5))
    watcher = CustomOperationWatcher(placement, 5 * SECOND, OperationSample.FULL)
    faults = {server.killed: ("kill", "installed"), server.restarted: ("start", "healed")}
    time_limit = server.restarted + rng.choice((0, 2, 10)) * SECOND
    events: list[Op] = []
    for now in range(0, time_limit + 30 * SECOND, rng.choice((25, 40)) * MS):
        if now > time_limit and not watcher.needs_requests(now):
            break
        if now in faults:
            op = Op(-1, now, NEMESIS, INFO, faults[now][0], {})
            done = replace(op, value={"state": faults[now][1]})
        else:
            process = rng.randrange(placement.threads)
            f = rng.choice(("read", "write"))
            op = invoke(f, {}, process=process, time=now, key=rng.randrange(3))
            done = server.respond(op, NODES[process % 3])
        for event in (op, done):
            events.append(replace(event, index=len(events)))
            watcher.record(events[-1])
    return History(events), placement
