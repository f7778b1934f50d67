"""When each fault was in force, as the nemesis's ops of a history tell it."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.contracts.nemesis import KINDS, kind_of
from weaklink.harness.history.history import History
from weaklink.harness.history.op import WATCH, Op

KILL = "kill"
REIGN = "epoch"  # the kind of an interval that is no fault: who led, or was where in a chain
LEADING = ("leader", "head", "tail")  # roles that are named in it
OF_NODES = frozenset({*LEADING, "middle", "follower", "candidate", "spare"})  # not of managers


class Event(Struct, frozen=True):
    """One nemesis op: when it was asked and done (None: it never came back), and its report.

    `state` is installed, skipped, healed or "" where the history does not say; `shape` says in
    words what was done, `target` to whom it was to be done: "tail", and `nodes` who that was.
    `moment` is what it has waited for: "n1 creates 7.snap".
    """

    f: str
    kind: str
    asked: Nanos
    done: Nanos | None
    state: str = ""
    package: str = ""
    shape: str = ""
    why: str = ""
    proof: dict[str, Any] = {}
    target: str = ""
    nodes: tuple[str, ...] = ()
    moment: str = ""


class FaultInterval(Struct, frozen=True):
    """A fault from the moment it was done until it was undone; `ended` is False where it
    lasted to the end of the history. `target` is the word of the plan: "tail"; `nodes` who that
    was; `f` the op that began it.

    `label` is for display only. `detail` is its second part: what a fault hit, or who led. `epoch`
    is its first part, if the interval is a numbered epoch. `short_labels` are alternatives for
    narrow spaces, longest first.
    """

    kind: str
    package: str
    label: str
    start: Nanos
    end: Nanos
    ended: bool
    target: str = ""
    f: str = ""
    nodes: tuple[str, ...] = ()
    detail: str = ""
    epoch: str = ""
    short_labels: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """The fault's kind, or the op that began it where a kind has several: "slow-disk"."""
        kind = next((kind for kind in KINDS if kind.name == self.kind), None)
        return self.f if self.f and kind is not None and len(kind.starts) > 1 else self.kind


def events(history: History) -> list[Event]:
    """The nemesis's operations of a history as events, in order."""
    nemesis_events = []
    for i, op in enumerate(history.ops):
        j = history.partner[i]
        if op.process == "nemesis" and not 0 <= j < i:
            nemesis_events.append(_event(op, history.ops[j] if j > i else None))
    return nemesis_events


def _event(asked: Op, done: Op | None) -> Event:
    value = done.value if done is not None else asked.value
    report = value if isinstance(value, dict) else {}
    kind = kind_of(asked.f)
    hit = report.get("targets")  # until it is done, that is the plan's word for them
    nodes = tuple(map(str, hit)) if isinstance(hit, list | tuple) else ()
    shape = str(report.get("shape") or "") or " ".join(nodes)
    if value is not None and value is not report:  # a history that others recorded
        shape = str(value)
    proof = report.get("proof")
    return Event(
        f=asked.f,
        kind=str(report.get("fault") or (kind.name if kind else asked.f)),
        asked=asked.time,
        done=done.time if done is not None else None,
        state=str(report.get("state") or ""),
        package=str(report.get("package") or ""),
        shape=shape,
        why=str(report.get("why") or ""),
        proof=proof if isinstance(proof, dict) else {},
        target=_target(asked.value),
        nodes=nodes,
        moment=str(asked.value.get("moment", "")) if isinstance(asked.value, dict) else "",
    )


def _target(value: Any) -> str:
    """A role, a count or nodes, as the plan names them; "" for a grudge, which has no short name,
    and in a history that others recorded."""
    targets = value.get("targets") if isinstance(value, dict) else None
    if isinstance(targets, list | tuple):
        return " ".join(map(str, targets))
    return targets if isinstance(targets, str) else ""


def intervals(history: History) -> list[FaultInterval]:
    """The faults that were in force, by start. Those that were skipped are left out.

    An end op ends every open fault of its kind and package; one that names nodes only those that
    hit one of them. A fault without an end runs to the end of the history.
    """
    open_: dict[tuple[str, str], list[Event]] = {}
    faults: list[FaultInterval] = []
    for event in events(history):
        kind = kind_of(event.f)
        if kind is None or event.state == "skipped":
            continue
        name = (kind.name, event.package)
        if event.f in kind.starts:
            open_.setdefault(name, []).append(event)
        else:
            if event.done is None and name not in open_:  # only the request names every package
                name = (kind.name, "")
            end = event.done if event.done is not None else event.asked
            nodes = set(event.nodes)
            starts = open_.pop(name, [])
            open_[name] = [s for s in starts if nodes and nodes.isdisjoint(s.nodes or nodes)]
            faults += [_interval(start, end, True) for start in starts if start not in open_[name]]
    last = max((op.time for op in history.ops), default=0)
    faults += [_interval(start, last, False) for starts in open_.values() for start in starts]
    return sorted(faults, key=lambda b: (b.start, b.kind, b.package, b.end))


def _interval(event: Event, end: Nanos, ended: bool) -> FaultInterval:
    kind = kind_of(event.f)
    name = kind.name if kind else event.kind
    start = event.asked if event.done is None else event.done
    one = FaultInterval(
        name, event.package, "", start, max(start, end), ended, event.target, event.f, event.nodes
    )
    label = f"{one.name} {event.shape}".strip()
    short_label = " ".join((one.name, *event.nodes))
    return replace(one, label=label, detail=event.shape, short_labels=(short_label,))


class Minority(Struct, frozen=True):
    """A time in which no majority of the nodes was up and connected; `out` says of each node that
    was not what it was: "down", "paused" or "cut off"."""

    start: Nanos
    end: Nanos
    out: dict[str, str]

    @property
    def words(self) -> str:
        """Who was out: "n1 was down and n3 was cut off"."""
        words = reversed(OUT.values())
        how = {what: [n for n in sorted(self.out) if self.out[n] == what] for what in words}
        return " and ".join(
            f"{', '.join(nodes)} {'were' if len(nodes) > 1 else 'was'} {what}"
            for what, nodes in how.items()
            if nodes
        )


OUT = {  # what a fault makes of its nodes, by the op that begins it
    "start-partition": "cut off",
    "pause": "paused",
    "kill": "down",
    "lose-unsynced": "down",
    "torn-write": "down",
    "corrupt": "down",
}


def minorities(faults: Sequence[FaultInterval], nodes: Sequence[str]) -> list[Minority]:
    """The times in which faults left no majority of the nodes, in order."""
    hits = [(fault, taken_out(fault, nodes)) for fault in faults if fault.f in OUT]
    hits.sort(key=lambda hit: [*OUT].index(hit[0].f))  # who is down and cut off is down
    found: list[Minority] = []
    for start, end in pairwise(sorted({time for f, _ in hits for time in (f.start, f.end)})):
        out = {n: OUT[f.f] for f, hit in hits if f.start <= start and f.end >= end for n in hit}
        if 2 * len(out) < len(nodes):
            continue
        if found and found[-1].end == start and found[-1].out == out:
            start = found.pop().start
        found.append(Minority(start, end, out))
    return found


def taken_out(fault: FaultInterval, nodes: Sequence[str]) -> list[str]:
    """The replicas that a fault took out; of a partition the smaller side, and nobody where there
    are no sides."""
    hit = [node for node in nodes if node in fault.nodes]
    if fault.f != "start-partition":
        return hit
    return [n for n in nodes if n not in hit] if 2 * len(hit) > len(nodes) else hit


def reigns(history: History) -> list[FaultInterval]:
    """An interval for each epoch of each group: who led, or was head and tail of a chain, as nodes
    reported it. Nodes that tell no epoch get one for each change of who says that it leads."""
    lines = [(op, role) for op in history.ops if (role := role_of(op)) is not None]
    if not any(epoch for _, (_, epoch, _) in lines):
        return _claims(history, [(op, name) for op, (name, _, _) in lines])
    groups = {group for _, (_, _, group) in lines}
    unit = "group" if any(name == "leader" for _, (name, _, _) in lines) else "chain"
    prefixes = {group: f"{unit} {group}, " if len(groups) > 1 else "" for group in groups}
    epochs: list[FaultInterval] = []
    now: dict[int, tuple[int, Nanos, dict[str, str]]] = {}  # of a group: epoch, since, roles
    for op, (name, epoch, group) in lines:
        old = now.get(group)
        if old is None or epoch > old[0]:
            epochs += [_reign(group, prefixes[group], old, op.time)] if old else []
            old = now[group] = (epoch, op.time, {})
        if epoch == old[0] and name in LEADING:
            old[2].setdefault(name, str(op.node))
    epochs += [_reign(group, prefixes[group], last, history.end) for group, last in now.items()]
    return sorted(epochs, key=lambda b: (b.start, b.package))


def _claims(history: History, roles: Sequence[tuple[Op, str]]) -> list[FaultInterval]:
    """Who said that it leads, from when to when. A node that is killed says nothing more: its claim
    ends there, and goes on after its restart unless it has another role by then."""
    if not roles:
        return []
    downs = [fault for fault in intervals(history) if OUT.get(fault.f) == "down"]
    times = {op.time for op, _ in roles} | {t for down in downs for t in (down.start, down.end)}
    found: list[FaultInterval] = []
    said: dict[str, str] = {}
    place = 0
    for start, end in pairwise(sorted({*times, history.end})):
        while place < len(roles) and roles[place][0].time <= start:
            said[str(roles[place][0].node)] = roles[place][1]
            place += 1
        gone = {node for down in downs if down.start <= start < down.end for node in down.nodes}
        for node in gone & said.keys():
            if any(said[other] == said[node] for other in said if other != node):
                del said[node]  # it has been replaced
        up = sorted(node for node in said if node not in gone)
        label = ", ".join(
            f"{role}{'s' * (len(nodes) > 1)} {' and '.join(nodes)}"
            for role in LEADING
            if (nodes := [node for node in up if said[node] == role])
        )
        if found and found[-1].end == start and found[-1].label == label:
            start = found.pop().start
        if label:
            found.append(FaultInterval(REIGN, "0", label, start, end, True, detail=label))
    return found


def role_of(op: Op) -> tuple[str, int, int] | None:
    """The role, epoch and group that a line reports of a node; None for other lines, and for
    managers."""
    if op.process != WATCH or op.f != "role" or not isinstance(op.value, list):
        return None
    name, epoch, group = [*op.value, 0][:3] if len(op.value) > 1 else ("", 0, 0)
    is_one = isinstance(epoch, int) and isinstance(group, int) and isinstance(name, str)
    return (name, epoch, group) if is_one and name in OF_NODES else None


def _reign(
    group: int, prefix: str, of: tuple[int, Nanos, dict[str, str]], end: Nanos
) -> FaultInterval:
    epoch, since, roles = of
    who = ", ".join(f"{name} {roles[name]}" for name in LEADING if name in roles) or "nobody leads"
    name, number = f"{prefix}epoch {epoch}", f"{prefix}{epoch}"
    short_labels = (f"{number}: {roles.get('leader', who)}", number)
    interval = FaultInterval(REIGN, str(group), f"{name}: {who}", since, end, True)
    return replace(interval, detail=who, epoch=name, short_labels=short_labels)


def background(history: History) -> list[FaultInterval]:
    """The intervals to see an anomaly against: faults, and who led."""
    return [*intervals(history), *reigns(history)]


def faults_of(known: Sequence[FaultInterval]) -> list[FaultInterval]:
    """The intervals of faults, without those of epochs."""
    return [one for one in known if one.kind != REIGN]


def fault_words(
    known: Sequence[FaultInterval],
    start: Nanos,
    end: Nanos,
    since: Nanos | None = None,
    node: str | UnsetType = UNSET,
) -> str:
    """The end of a sentence about what was wrong from `start` to `end`, with an operation through
    `node`: the fault in force then that began last, if possible one that hit this node, the last
    restart of a node after `since`, which may have lost what it held, and the last epoch that began
    after `since`; "" for none."""
    during = [one for one in faults_of(known) if one.start <= end and one.end >= start]
    fault = max(during, key=lambda one: (node in one.nodes, one.start), default=None)
    since = start if since is None else since
    ended = [b for b in known if b.kind == KILL and b.ended and since < b.end <= end]
    down = max(ended, key=lambda one: one.end, default=None)
    begun = [one for one in known if one.kind == REIGN and since < one.start <= end]
    epoch = max(begun, key=lambda one: one.start, default=None)
    phrases = [f"{show(end - fault.start)} after {fault.label}"] if fault and fault != down else []
    if down:
        nodes = down.detail or "a node"
        phrases.append(f"{show(end - down.end)} after the restart of {nodes}")
    phrases += [f"{show(end - epoch.start)} after {_describe_start(epoch)}"] if epoch else []
    return f"; {', '.join(phrases)}" if phrases else ""


def around_acknowledgement(
    known: Sequence[FaultInterval], time: Nanos, node: str | UnsetType = UNSET
) -> tuple[str, Nanos | None]:
    """The end of a sentence about something that was acknowledged at this time, and then lost: the
    fault in force then and the next one, since either may be the cause; and when the next began."""
    faults = faults_of(known)
    during = [one for one in faults if one.start <= time <= one.end]
    fault = max(during, key=lambda one: (node in one.nodes, one.start), default=None)
    later = min((b for b in faults if b.start > time), key=lambda one: one.start, default=None)
    phrases = [f"{show(time - fault.start)} after {fault.label}"] if fault else []
    phrases += [f"{show(later.start - time)} before {later.label}"] if later else []
    return f", {' and '.join(phrases)}" if phrases else "", later.start if later else None


def _describe_start(interval: FaultInterval) -> str:
    """Describe the start of an epoch, as in "epoch 4 began (leader n2)"."""
    event = f"{interval.epoch} began" if interval.epoch else "the roles changed"
    return f"{event} ({interval.detail})"
