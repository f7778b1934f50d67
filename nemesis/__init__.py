"""What goes wrong, to whom, and when: `REGISTRY[fault](options, rng, interval, name)`.

An entry of a plan's `nemesis` list is `{fault: NAME, ...options}`. All take `targets` and a
schedule: `interval` (a mean), or `at`, `for` and `every`, or `when` and `for`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial, wraps
from inspect import signature
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.nemesis import Nemesis
from weaklink.harness.generator import FOREVER
from weaklink.harness.plan import option_parsers
from weaklink.harness.plan.option_parsers import Options
from weaklink.nemesis import disk, target
from weaklink.nemesis.clock import Clocks, jump_of, strobe_of
from weaklink.nemesis.command import Command
from weaklink.nemesis.custom import BEGIN, END, Own, Strike
from weaklink.nemesis.disk import Corruption
from weaklink.nemesis.membership import SLOTS, KillAndWipe, Member, Move
from weaklink.nemesis.network import SHAPES, Packet, Partition, behaviour_of, links_option
from weaklink.nemesis.package import Package, package
from weaklink.nemesis.process import kill, pause
from weaklink.nemesis.replace import Replace
from weaklink.nemesis.restore import Restore
from weaklink.nemesis.rolling_restart import InTurn, Upgrade, restart

if __name__ != "weaklink.nemesis":  # found at a checkout's root: it would be a second copy
    raise ModuleNotFoundError("nemesis is imported as weaklink.nemesis", name="nemesis")

Make = Callable[[Options, Random, Nanos, str], Package]


def fault(
    start: str, stop: str, *names: str, check: Callable[[Any], None] = target.check
) -> Callable[[Callable[[Options], Nemesis]], Make]:
    """Makes a fault of a function that gives a nemesis by its options. `start` and `stop` are the
    ops that begin and end it; `names` are the options that it takes beside those of a schedule,
    of which `check` looks at `targets`."""

    def of(make: Callable[[Options], Nemesis]) -> Make:
        @wraps(make)
        def packaged(options: Options, rng: Random, interval: Nanos, name: str) -> Package:
            option_parsers.known(options, option_parsers.SCHEDULE | set(names))
            targets = target.of(options)
            check(targets)
            nemesis = make(options)
            if "links" in options:  # named, not drawn
                targets = ", ".join(f"{a} - {b}" for a, b in options["links"])
            return package(name, nemesis, start, stop, options, rng, interval, targets)

        return packaged

    return of


@fault(
    "start-partition",
    "stop-partition",
    "targets",
    "links",
    "clients",
    check=partial(target.check, further=SHAPES, grudges=True),
)
def partition(options: Options) -> Nemesis:
    """Cut links. `targets`: a node, role or count to isolate; majorities-ring, bridge, one-way,
    primaries; a grudge map {node: [nodes it refuses to hear]}; or a list, one of which is drawn at
    each start. `clients: true` cuts the isolated side off from clients too. Or `links`, pairs of
    nodes, alone."""
    return Partition(
        links=links_option(options), clients=option_parsers.flag(options, "clients", False)
    )


@fault(
    "start-packet",
    "stop-packet",
    *("delay", "jitter", "loss", "duplicate", "late", "reorder", "targets", "links", "clients"),
)
def packet(options: Options) -> Nemesis:
    """Disturb links: `delay`, `jitter` (durations), `loss`, `duplicate`, `reorder` (shares), on all
    links to and from the targets (those of clients too, unless `clients: false`), or on `links`,
    pairs of nodes. Doubles come up to `late` (0s) after their originals."""
    links = links_option(options)
    return Packet(
        behaviour_of(options), links=links, clients=option_parsers.flag(options, "clients", True)
    )


@fault("kill", "start", "targets", "wipe", "announced")
def kill_(options: Options) -> Nemesis:
    """SIGKILL, and a start from what was persisted; with `wipe: true` from an empty disk, the node
    being removed from the cluster before that and added again afterwards, unless `announced` is
    false."""
    announced = option_parsers.flag(options, "announced", True)
    return (
        KillAndWipe(announced=announced) if option_parsers.flag(options, "wipe", False) else kill()
    )


@fault("pause", "resume", "targets")
def pause_(options: Options) -> Nemesis:
    """SIGSTOP, and SIGCONT."""
    return pause()


@fault("restart", "restarted", "targets", "each", "grace")
def restart_(options: Options) -> Nemesis:
    """SIGTERM, and a start from what was persisted, one node after another, `each` (1s) after the
    last one served again. `for` (100ms) is how long a node is down, `grace` (10s) how long it may
    take to end before it is killed."""
    return InTurn(restart(_grace(options)), "restart", _each(options), 100 * MS)


@fault("upgrade", "roll-back", "targets", "to", "each", "grace")
def upgrade(options: Options) -> Nemesis:
    """The same, but nodes are started `to` other options of `system`. They go back in the same way
    when all have been so `for` a time; without `for` they stay."""
    to = options.get("to")
    if not isinstance(to, Mapping) or not to:
        raise ValueError(f"to: expected options of `system`, such as {{binary: ...}}, got {to!r}")
    stays = "for" not in options and bool(options.keys() & {"at", "when"})
    inner = Upgrade(to, _grace(options), stays=stays)
    return InTurn(inner, "upgrade", _each(options), FOREVER, inner)


@fault("backup", "restore", "targets", "grace")
def restore(options: Options) -> Nemesis:
    """Have one of the targets take a backup, and `for` a time later start all nodes from that."""
    return Restore(_grace(options))


@fault("replace", "replaced", "targets", "each", "grace")
def replace(options: Options) -> Nemesis:
    """As restart; but each node is exchanged for a new member of its name, which has no data."""
    return InTurn(Replace(_grace(options)), "replace", _each(options), 100 * MS)


@fault("run", "ran", "command", "limit")
def run(options: Options) -> Nemesis:
    """Run `command`, which may take `limit` (60s) and must end with 0. {n1} in it is the URL of a
    node, {api} that of a service."""
    command = options.get("command")
    words = [str(w) if type(w) is int else w for w in command] if isinstance(command, list) else []
    if not words or not all(isinstance(word, str) for word in words):
        raise ValueError(f"command: expected a program and its arguments, got {command!r}")
    limit = option_parsers.positive_time(options, "limit") if "limit" in options else 60 * SECOND
    return Command(tuple(words), limit)


def _each(options: Options) -> Nanos:
    return option_parsers.time(options, "each") if "each" in options else SECOND


def _grace(options: Options) -> Nanos:
    return option_parsers.time(options, "grace") if "grace" in options else 10 * SECOND


@fault("shrink", "grow", "targets", "min_members")
def member(options: Options) -> Nemesis:
    """Remove members and add them again; `min_members` (2) are always left."""
    return Member(min_members=option_parsers.count(options, "min_members", 2, most=None))


@fault("start-move", "stop-move", "shards", "slots")
def move(options: Options) -> Nemesis:
    """Move ranges of keys to another of `shards` (2), at least `slots` (8) of 64 at a time."""
    shards = option_parsers.count(options, "shards", 2, most=None)
    slots = option_parsers.count(options, "slots", 8, most=None)
    if slots > SLOTS:
        raise ValueError(f"slots: there are {SLOTS}")
    return Move(shards=shards, slots=slots)


@fault("bump-clock", "reset-clock", "targets", "by", "jitter")
def bump_clock(options: Options) -> Nemesis:
    """Let clocks jump: `by` a time (-2s: back), plus or minus up to `jitter`; without `by` as
    Jepsen does, up to 262 s forward or back. They are reset at the end."""
    return Clocks(jump_of(options))


@fault("strobe-clock", "reset-clock", "targets", "delta", "period")
def strobe_clock(options: Options) -> Nemesis:
    """Let clocks jump by `delta` (200ms) and back, by turns of `period` (10ms)."""
    return Clocks(strobe_of(options))


@fault("slow-disk", disk.MEND, "targets", "delay")
def slow_disk(options: Options) -> Nemesis:
    """Let each sync take `delay` (20ms) longer."""
    return disk.slow(option_parsers.felt_time(options, "delay") if "delay" in options else 20 * MS)


@fault("fill-disk", disk.MEND, "targets")
def fill_disk(options: Options) -> Nemesis:
    """Leave no room on disks: nodes that have something to write end, and are started again when
    there is room."""
    return disk.fill()


@fault("lose-unsynced", disk.MEND, "targets")
def lose_unsynced(options: Options) -> Nemesis:
    """Kill nodes, which lose what they had written and not synced; start them."""
    return disk.lose()


@fault("torn-write", disk.MEND, "targets")
def torn_write(options: Options) -> Nemesis:
    """Kill nodes, of whose unsynced writes a torn part stays; start them."""
    return disk.tear()


@fault("corrupt", disk.MEND, "targets", "announced", "last")
def corrupt(options: Options) -> Nemesis:
    """Kill nodes and change a record of theirs, so that they refuse to start; then bring them back
    with empty disks, as `kill` does with `wipe: true` (`announced` as there). `last: true`: the
    last record, which a node cannot tell from a torn one."""
    announced = option_parsers.flag(options, "announced", True)
    return Corruption(announced=announced, last=option_parsers.flag(options, "last", False))


def own_fault(act: Strike) -> Make:
    """A fault of somebody's own: what `act(view, rng, **options)` returns is done at each start,
    and undone at the end (nemesis/custom.py)."""
    taken = list(signature(act).parameters)[2:]

    def packaged(options: Options, rng: Random, interval: Nanos, name: str) -> Package:
        option_parsers.known(options, option_parsers.SCHEDULE | set(taken))
        own = {key: value for key, value in options.items() if key in taken}
        nemesis = Own(partial(act, **own), name, getattr(act, "needs", frozenset()))
        return package(name, nemesis, BEGIN, END, options, rng, interval, "")

    return packaged


REGISTRY: dict[str, Make] = {
    "partition": partition,
    "packet": packet,
    "slow": packet,  # packet with a delay, its default
    "kill": kill_,
    "pause": pause_,
    "restart": restart_,
    "upgrade": upgrade,
    "replace": replace,
    "restore": restore,
    "run": run,
    "member": member,
    "move": move,
    "bump-clock": bump_clock,
    "strobe-clock": strobe_clock,
    "slow-disk": slow_disk,
    "fill-disk": fill_disk,
    "lose-unsynced": lose_unsynced,
    "torn-write": torn_write,
    "corrupt": corrupt,
}
