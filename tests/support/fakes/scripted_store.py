"""A simulated register store whose errors a test scripts, so that its correct verdict is known."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from random import Random
from typing import Any, ClassVar, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from weaklink import StateMachineSystem, plugin
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, ok
from weaklink.harness.interfaces.state_machine import (
    CompleteOp,
    Effect,
    Message,
    NodeStateMachine,
    SetTimer,
)
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.workloads.register import RegisterOptions, build_register_workload

RESTART = {"fault": "kill", "targets": "n2", "at": "2s", "duration": "1s"}


class StoreRequest(NamedTuple):
    """What a script knows of a request.

    Attributes:
        age_s: The seconds since a node last restarted, or -1 before that.
        is_old_client: Whether the client was opened before that restart.
        is_new_key: Whether the key has not been written.
    """

    op: Op
    node: str
    age_s: float
    is_old_client: bool
    is_new_key: bool
    rng: Random

    @property
    def is_after(self) -> bool:
        return self.age_s >= 0

    @property
    def leader(self) -> str:
        return "n3" if self.is_after else "n2"


# Returns an error, a latency in nanoseconds, or a false value for a prompt success.
StoreScript = Callable[[StoreRequest], Any]


class _UnusedMessage(Struct, frozen=True, tag=True):
    pass


class ScriptedStore(StateMachineSystem):
    """Its nodes are idle, and its clients share one dictionary."""

    name = "scripted"
    supports = frozenset({"read", "write", "cas"})
    message = _UnusedMessage
    script: ClassVar[StoreScript]

    def __init__(self, nodes: int, *, has_baseline: bool = True) -> None:
        super().__init__(nodes)
        self.values: dict[Any, Any] = {}
        self.start_count = 0
        self.restarted_at: Nanos | None = None
        self._has_baseline = has_baseline

    @property
    def declares_refusals(self) -> bool:
        return not self._has_baseline

    @property
    def reports_state(self) -> bool:
        return False

    def node(self, node_id: str, rng: Random) -> NodeStateMachine:
        self.start_count += 1
        return _IdleNode()

    def client(self, client_id: str, home: str, rng: Random) -> _Client:
        return _Client(self, home, rng)


class _IdleNode(NodeStateMachine):
    def receive(self, source: str, message: Message, now: Nanos) -> Iterable[Effect]:
        return ()


class _Client:
    def __init__(self, store: ScriptedStore, home: str, rng: Random) -> None:
        self._store = store
        self._home = home
        self._rng = rng
        self._is_old = store.restarted_at is None

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        store = self._store
        if store.restarted_at is None and store.start_count > len(store.nodes):
            store.restarted_at = op.time
        age_s = -1 if store.restarted_at is None else (op.time - store.restarted_at) / SECOND
        node = op.node or self._home
        request = StoreRequest(op, node, age_s, self._is_old, op.key not in store.values, self._rng)
        effect = ScriptedStore.script(request)
        if op.f == "cas" and not effect and store.values.get(op.key) != op.value[0]:
            effect = "precondition-failed"
        if effect and isinstance(effect, str | list):
            self._completion = fail(op, effect, node=node)
            return [SetTimer("done", 2 * SECOND if effect == "timeout" else MS)]
        if op.f != "read":
            store.values[op.key] = op.value[1] if op.f == "cas" else op.value
        result = store.values.get(op.key) if op.f == "read" else op.value
        self._completion = ok(op, result, node=node)
        return [SetTimer("done", effect or MS)]

    def receive(self, source: str, message: Message, now: Nanos) -> Iterable[Effect]:
        return ()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        return [CompleteOp(self._completion)]


@plugin
def register_without_sequence(*, nodes: Any, rng: Random) -> Workload:
    workload = build_register_workload(RegisterOptions(), nodes=nodes, rng=rng)
    return replace(workload, service_sequence=None, final_generator=None)


def build_script_plan(script: StoreScript, *, has_baseline: bool = True, **keys: Any) -> BuiltPlan:
    """Build a plan that restarts n2 as it reaches its time limit, unless `keys` change that."""
    ScriptedStore.script = script
    plan = {
        "name": "scripted",
        "system": {"name": f"{__name__}:ScriptedStore", "has_baseline": has_baseline},
        "workload": "register",
        "nemesis": [RESTART],
        "time_limit": "3s",
        "rate": 50,
        "concurrency": 6,
        "thresholds": {"reads_per_node": 0, "min_ok_ops": 1, "min_ok_ops_during_faults": 0},
    }
    return load_built_plan(plan | keys)


def run_script(script: StoreScript, **keys: Any) -> tuple[RunResult, History]:
    """Run the plan of `build_script_plan` once."""
    histories = []
    options = RunOptions(
        findings_only=True, on_checked=lambda history, _: histories.append(history)
    )
    return run_plan(build_script_plan(script, **keys), options), histories[0]
