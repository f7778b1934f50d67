"""Execute the commands of a golden trace on node and client state machines.

Messages are delivered and timers fire only on command. The clock advances on `wait` and `run`, and
to a timer's deadline when the timer fires. Links are FIFO. Persisted records are durable
immediately.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from random import Random
from typing import Any

from msgspec import json

from tests.golden.effect_formatter import EffectFormatter
from weaklink.harness.base.durations import Nanos, parse_duration
from weaklink.harness.base.options import convert_options, options_type
from weaklink.harness.history.op import invoke
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    ClientStateMachine,
    CompactWal,
    Effect,
    Persist,
    PersistSnapshot,
    Send,
    SetTimer,
    WalRecord,
)
from weaklink.harness.interfaces.system import (
    InvariantChecker,
    StepMonitor,
    all_node_ids,
    get_step_checker,
)
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.craq.system import Craq
from weaklink.systems.raft.kv_store import RaftStore
from weaklink.systems.raft.replicated_service import ReplicatedService
from weaklink.systems.zookeeper.system import BundledZooKeeper

SystemPatch = Callable[[Any], Any]
SYSTEM_TYPES: dict[str, Any] = {"raft": RaftStore, "zookeeper": BundledZooKeeper, "craq": Craq}
KEYED_OPERATIONS = ("read", "write", "cas")  # Register operations: the key comes first.


class TraceCommandError(Exception):
    """A trace command is invalid, or refers to something that does not exist."""


class TraceInterpreter:
    """An interpreter for trace commands.

    `patch` transforms the system before it starts, for example to apply a seeded bug.
    """

    def __init__(self, patch: SystemPatch = lambda system: system) -> None:
        self._patch = patch
        self.now: Nanos = 0
        self._formatter = EffectFormatter()
        self._nodes: dict[str, Any] = {}
        self._clients: dict[str, ClientStateMachine] = {}
        self._disks: dict[str, list[WalRecord]] = {}
        self._timers: dict[tuple[str, str], Nanos] = {}
        self._links: dict[tuple[str, str], list[tuple[int, Any]]] = {}  # number, message
        self._isolated: set[str] = set()
        self._message_count = self._op_count = 0
        self._incarnations: dict[str, int] = {}
        self._invariants: InvariantChecker | None = None
        self._monitors: dict[str, StepMonitor | None] = {}
        self._output: list[str] = []

    def execute(self, command: str) -> list[str]:
        """Execute a command and return its formatted effects (none with `quietly`)."""
        quiet = command.startswith("quietly ")
        self._output = []
        self._dispatch(command.removeprefix("quietly ").split())
        if self._invariants is not None:
            self._invariants.check(self._nodes)
        return [] if quiet else self._output

    def _dispatch(self, tokens: list[str]) -> None:
        head = tokens[0]
        args = tokens[1:]
        handler = getattr(self, f"_do_{head}", None)
        if handler is not None:
            handler(*args)
        elif args[:1] == ["timer"] and len(args) > 1:
            self._fire_timer(head, args[1:])
        elif head in self._clients and args:
            self._invoke(head, args)
        else:
            raise TraceCommandError(f"unknown command {' '.join(tokens)!r}")

    # --- commands

    def _do_service(self, name: str, *options: str) -> None:
        """Start the nodes: `service raft nodes=3 snapshot_every=5`."""
        raw_options = {
            key: _parse_value(text) for key, text in (option.split("=") for option in options)
        }
        nodes = raw_options.pop("nodes")
        options_class = options_type(SYSTEM_TYPES[name])
        assert options_class is not None
        self._system = self._patch(
            SYSTEM_TYPES[name](nodes, convert_options(options_class, raw_options))
        )
        self._invariants = self._system.invariants()
        for node in all_node_ids(self._system):
            self._disks[node] = []
            self._do_restart(node)

    def _do_client(self, client: str, server: str) -> None:
        """Create a client and choose its first server: `client c1 n2`."""
        self._clients[client] = self._system.client(client, server, Random(client))
        assert self._invariants is not None
        self._monitors[client] = get_step_checker(self._invariants).monitor_client(client)

    def _do_deliver(self, link: str, amount: str = "1") -> None:
        """Deliver the oldest messages on a link: `deliver n1->n2 [COUNT|all]`."""
        for _ in range(self._parse_message_count(link, amount)):
            self._deliver(link)

    def _do_drop(self, link: str, amount: str = "1") -> None:
        """Drop the oldest messages on a link: `drop n1->n2 [COUNT|all]`."""
        del self._get_link_queue(link)[: self._parse_message_count(link, amount)]

    def _do_settle(self) -> None:
        """Deliver messages in send order until none remain."""
        for _ in range(10_000):
            heads = [(q[0][0], link) for link, q in self._links.items() if q]
            if not heads:
                return
            self._deliver("->".join(min(heads)[1]))
        raise TraceCommandError("messages are still in flight after 10,000 deliveries")

    def _do_cut(self, *names: str) -> None:
        """Drop all messages to and from these nodes until `heal`: `cut n3`."""
        self._isolated |= set(names)

    def _do_heal(self) -> None:
        self._isolated.clear()

    def _do_crash(self, node: str) -> None:
        """Crash a node, and drop the messages in flight to it: `crash n2`."""
        if self._nodes.pop(node, None) is None:
            raise TraceCommandError(f"{node} is not up")
        self._timers = {key: due for key, due in self._timers.items() if key[0] != node}
        for link, queue in self._links.items():
            if link[1] == node:
                queue.clear()

    def _do_wipe(self, node: str) -> None:
        """Erase the disk of a crashed node: `wipe n2`."""
        if node in self._nodes:
            raise TraceCommandError(f"{node} is up")
        self._disks[node] = []

    def _do_restart(self, node: str) -> None:
        """Start a new incarnation from the node's persisted records: `restart n2`."""
        if node in self._nodes or node not in self._disks:
            raise TraceCommandError(f"{node} is already up, or does not exist")
        self._incarnations[node] = self._incarnations.get(node, 0) + 1
        rng = Random(f"golden/{node}/{self._incarnations[node]}")
        machine = self._nodes[node] = self._system.node(node, rng)
        records = list(self._disks[node])
        assert self._invariants is not None
        self._monitors[node] = get_step_checker(self._invariants).monitor_node(machine, records)
        self._finish_step(node, "", None, machine.start(records, self.now))

    def _do_wait(self, interval: str) -> None:
        """Advance the clock without firing timers: `wait 2s`."""
        self.now += parse_duration(interval)

    def _do_run(self, interval: str) -> None:
        """Advance the clock, firing node timers and delivering their messages: `run 500ms`."""
        end = self.now + parse_duration(interval)
        while True:
            timers = [
                (deadline, key) for key, deadline in self._timers.items() if key[0] in self._nodes
            ]
            if not timers or min(timers)[0] > end:
                break
            self._fire_timer(min(timers)[1][0], [min(timers)[1][1]])
            self._do_settle()
        self.now = end

    def _do_show(self, *nodes: str) -> None:
        """Print the state of the given nodes, or of all: `show [n1 ...]`."""
        for name in nodes or self._nodes:
            machine = self._nodes[name]
            if not isinstance(machine, ReplicatedService):
                self._output.append(f"{name} {_format_craq_state(machine)}")
                continue
            raft = machine.raft
            log = machine.raft.log
            indices = range(log.snapshot_index + 1, log.last_index + 1)
            self._output.append(
                f"{name} {raft.role}, term {raft.term}; log "
                f"{f'(snapshot to {log.snapshot_index}) ' if log.snapshot_index else ''}"
                f"{' '.join(f'{i}:t{log.term_at(i)}' for i in indices)}"
                f"; committed {raft.commit_index}, state {_format_state_machine(machine)}"
            )

    def _fire_timer(self, name: str, args: list[str]) -> None:
        """Fire a timer at its deadline: `n1 timer election`, `n1 timer sessions x6`."""
        repeats = int(args.pop()[1:]) if args[-1][0] == "x" and args[-1][1:].isdigit() else 1
        timer = " ".join(args)
        for _ in range(repeats):
            if (name, timer) not in self._timers:
                pending = ", ".join(sorted(t for n, t in self._timers if n == name)) or "none"
                raise TraceCommandError(f"{name} has no timer {timer}; it has: {pending}")
            self.now = max(self.now, self._timers.pop((name, timer)))
            machine = self._nodes.get(name) or self._clients[name]
            self._finish_step(name, "", None, machine.on_timer(timer, self.now))

    def _invoke(self, client: str, tokens: list[str]) -> None:
        """Invoke an operation with JSON or bare string values: `c1 write k 5`."""
        f = tokens[0]
        values = [_parse_value(w) for w in tokens[1:]]
        self._op_count += 1
        if f in KEYED_OPERATIONS:
            key, *values = values
            op = invoke(f, _make_op_value(f, values), process=self._op_count, key=key)
        else:
            op = invoke(f, _make_op_value(f, values), process=self._op_count)
        self._finish_step(client, "", None, self._clients[client].invoke(op, self.now))

    # --- links and effects

    def _get_link_queue(self, link: str) -> list[tuple[int, Any]]:
        source, _, target = link.partition("->")
        return self._links.setdefault((source, target), [])

    def _parse_message_count(self, link: str, amount: str) -> int:
        queued = len(self._get_link_queue(link))
        count = queued if amount == "all" else int(amount)
        if count > queued or not queued:
            raise TraceCommandError(f"there are {queued} messages on {link}")
        return count

    def _deliver(self, link: str) -> None:
        source, _, target = link.partition("->")
        _, message = self._get_link_queue(link).pop(0)
        machine = self._nodes.get(target) or self._clients.get(target)
        if machine is not None and not {source, target} & self._isolated:
            self._finish_step(target, source, message, machine.receive(source, message, self.now))

    def _finish_step(self, name: str, source: str, message: Any, effects: Iterable[Effect]) -> None:
        effects = list(effects)
        if monitor := self._monitors[name]:
            self._check_step(monitor, name, source, message, effects)
        self._apply_effects(name, effects)

    def _check_step(
        self, monitor: StepMonitor, name: str, source: str, message: Any, effects: list[Effect]
    ) -> None:
        monitor.check_step(source, message, effects, self.now)

    def _apply_effects(self, name: str, effects: Iterable[Effect]) -> None:
        for effect in effects:
            self._output.append(self._formatter.format_effect(name, effect))
            if isinstance(effect, Send):
                if not {name, effect.to} & self._isolated:
                    self._message_count += 1
                    self._get_link_queue(f"{name}->{effect.to}").append(
                        (self._message_count, effect.message)
                    )
            elif isinstance(effect, Persist):
                self._disks[name].append(effect.record)
            elif isinstance(effect, (PersistSnapshot, CompactWal)):
                self._disks[name] = [effect.record]
            elif isinstance(effect, SetTimer):
                self._timers[name, effect.name] = self.now + effect.delay
            elif isinstance(effect, CancelTimer):
                self._timers.pop((name, effect.name), None)


def _parse_value(token: str) -> Any:
    try:
        return json.decode(token)
    except ValueError:
        return token


def _make_op_value(f: str, values: list[Any]) -> Any:
    """Convert command arguments to the value format that operation `f` expects."""
    if f == "cas":
        return tuple(values)
    if f in ("create", "setData", "delete"):
        return values
    return values[0] if len(values) == 1 else values or None


def _format_craq_state(node: Any) -> str:
    """Format a CRAQ replica's role, values and locked keys. `!` marks dirty versions."""
    if not isinstance(node, CraqNode):
        return "decides who is in which chain"
    store = node.store
    cells = {
        k: [c.value, *(f"{v}!" for v in c.dirty.values())] for k, c in store.versions_by_key.items()
    }
    formatted = " ".join(
        f"{k}={' '.join(map(str, versions))}" for k, versions in sorted(cells.items())
    )
    locks = f"; locked {' '.join(sorted(store.locks))}" if store.locks else ""
    return (
        f"{node.position.role} of chain {node.position.chain_id}; {formatted or 'nothing'}{locks}"
    )


def _format_state_machine(service: ReplicatedService) -> str:
    machine = service.machine
    if hasattr(machine, "tree"):
        tree = {p: z.data for p, z in sorted(machine.tree.znodes.items()) if p != "/"}
        return f"{tree} sessions {sorted(machine.sessions)}"
    return str(machine.values)
