"""What every driver promises, told to few clusters: nodes take long to start.

A promise is a story (harness/testing/scenario.py) with what has to come of it, so that one body
holds for simulated and for real time. Use your own test tool:

    @pytest.mark.parametrize("group", PROMISES)
    def test_driver(group, tmp_path):
        keep(MyDriver, tmp_path, *PROMISES[group])
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, US, Nanos
from weaklink.harness.contracts.driver import Driver
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    Action,
    Administer,
    BumpClock,
    Corrupt,
    Crash,
    Cut,
    FillDisk,
    Kill,
    Mend,
    MendDisk,
    Outcome,
    Pause,
    ResetClock,
    Resume,
    Shape,
    SlowDisk,
    Start,
    StrobeClock,
    Terminate,
    Wipe,
)
from weaklink.harness.history.op import INFO, INVOKE, NEMESIS, OK, Op, invoke
from weaklink.harness.testing.scenario import Act, Do, Look, Over, Recorded, Rest, Told, tell

MakeDriver = Callable[[], Driver]
Telling = Generator[Any, Any, Any]
Promise = Callable[[], Telling]

PAIR = (("n1", "n2"),)
LIMIT = 1 * SECOND  # the time limit of an operation; many below wait for it to pass
PATIENCE = 60 * SECOND  # machines differ in speed
SLOW = 200 * MS
STUCK = 60 * SECOND  # a sync that does not end before the node does


def keep(make: MakeDriver, folder: Path | None, *promises: Promise, **more: Any) -> Told:
    """Tell these promises to one cluster of three nodes and a manager, one after the other. Raises
    AssertionError, with the promise's name, where one is not kept, or a node is blamed for what was
    done to it. `more` is for `tell`."""

    def story() -> Telling:
        for i, promise in enumerate(promises):
            if i:
                yield from begin_anew()
            try:
                yield from promise()
            except AssertionError as error:
                error.add_note(f"promise: {getattr(promise, '__name__', promise)}")
                raise

    options = {"timeout": f"{LIMIT // MS}ms", "managers": 1}
    outcome = tell(make(), story, folder=folder, system_options=options, **more)
    ending = outcome.ending
    assert ending.violation is None and not ending.node_failures, (
        ending.violation,
        ending.node_failures,
    )
    return outcome


def begin_anew() -> Telling:
    """Have all nodes up, and as if they had never run; promises end their other faults."""
    view = yield Look()
    yield Act(tuple(Start(node) for node in view.nodes if node not in view.up))
    for node in ("n1", "n2", "n3", "m1"):
        yield from ask("forget", node=node)
    yield Recorded()


def ask(f: str, value: Any = None, *, node: str) -> Telling:
    """The value of an operation that has to be ok."""
    op: Op = yield Do(f, value, node)
    assert op.type == OK, f"{f} at {node} ends with {op.type} {op.error}"
    return op.value


def until(holds: Callable[[Any], object], look: Promise) -> Telling:
    """Repeat `look` until what it sees `holds`; returns that."""
    for _ in range(PATIENCE // (20 * MS)):
        seen = yield from look()
        if holds(seen):
            return seen
        yield Rest(20 * MS)
    raise AssertionError(f"for {PATIENCE // SECOND} s it has been {seen!r}")


def view() -> Telling:
    """The cluster as a nemesis sees it."""
    return (yield Look())


def lost(f: str, value: Any = None, *, node: str) -> Telling:
    """An operation whose outcome has to stay unknown."""
    op: Op = yield Do(f, value, node)
    assert op.type == INFO, f"{f} at {node} ends with {op.type}, value {op.value!r}"


def act(*actions: Action) -> Telling:
    """Actions that have to be done. Returns the proof of the last."""
    outcomes: list[Outcome] = yield Act(actions)
    for action, outcome in zip(actions, outcomes, strict=True):
        assert outcome.done, f"{action} was skipped: {outcome.why}"
    return outcomes[-1].proof


def restart(node: str) -> Telling:
    """Kill a node and start it again."""
    yield from act(Kill(node))
    yield from act(Start(node))


def tell_numbers(source: str, target: str, numbers: range, *, heard: int = 0) -> Telling:
    """Send numbers from node to node. Returns what the target has heard, once it is so many, and a
    little later, when more would have come."""
    yield from ask("tell", (target, list(numbers)), node=source)
    (third,) = {"n1", "n2", "n3"} - {source, target}
    yield from ask("relay", third, node=source)  # what was sent before has left, too
    listen = partial(ask, "heard", node=target)
    yield from until(lambda numbers: len(numbers) >= heard, listen)
    yield Rest(50 * MS)
    return (yield from listen())


# --- administration


def an_administrator_is_waited_for() -> Telling:
    """The next action comes after its completion; nothing of it is in the history."""
    proof = yield from act(Administer(invoke("put", 5, node="n2")), Kill("n2"))
    assert proof == {"signal": 9}, proof
    assert (yield from act(Administer(invoke("echo", 7)))) == {"type": "ok", "value": 7}
    assert (yield from act(Administer(invoke("see", 7)))) == {"type": "ok", "value": 2}
    ops = yield Recorded()
    assert {op.process for op in ops} == {NEMESIS}, ops
    yield from act(Start("n2"))
    assert (yield from ask("list", node="n2")) == [5]


def an_administrator_that_is_not_answered_gives_up() -> Telling:
    """Within its client's own time limit; meanwhile the others go on, and afterwards there is
    another client for the next."""
    yield from act(Administer(invoke("echo", node="n1")))
    yield from act(Cut("a", ((CLIENTS, "n2"),)))
    yield Recorded()
    _, outcomes = yield [Do("echo", node="n1"), Act((Administer(invoke("echo", 3, node="n2")),))]
    (outcome,) = outcomes
    wanted = Outcome(False, "echo 3: timeout", {"type": INFO, "value": 3, "error": "timeout"})
    assert outcome == wanted, outcome
    ops = yield Recorded()
    answered = next(op.time for op in ops if op.type == "ok")
    asked, done = [op.time for op in ops if op.process == NEMESIS]
    assert answered < done >= asked + LIMIT, (asked, answered, done)
    yield from act(Mend("a"))
    yield from act(Administer(invoke("echo", node="n2")))


def the_newest_members_are_seen() -> Telling:
    """Whichever node reported them, and even if it was killed since."""
    assert (yield Look()).members == ()
    yield from ask("members", (["n1", "n2"], 2), node="n1")
    yield from ask("members", (["n3"], 1), node="n3")
    yield from until(lambda seen: seen.members == ("n1", "n2"), view)
    yield from act(Kill("n1"))
    assert (yield Look()).members == ("n1", "n2")
    yield from ask("members", (["n2"], 3), node="n2")
    yield from until(lambda seen: seen.members == ("n2",), view)


# --- clocks and disks


def shows(off: Nanos, apart: Nanos) -> Telling:
    """The clock of n1 is off by so much, and that of n2, asked before and after, is not. Clocks of
    hosts that are compared over a network may be so many ns `apart`."""
    before = yield from ask("clock", node="n2")
    shown = yield from ask("clock", node="n1")
    after = yield from ask("clock", node="n2")
    assert before - apart <= shown - off <= after + apart, (before, shown, after)


def a_clock_that_is_bumped_shows_so_and_can_be_reset(apart: Nanos = 0) -> Telling:
    """The clock is off by the amount asked for, forward or back, on that node alone, and also after
    the node has started again."""
    yield from shows(0, apart)
    for by in (-100 * SECOND, 100 * SECOND):
        proof = yield from act(BumpClock("n1", by))
        assert abs(proof["moved_ms"] - 100_000) < 5, proof
        yield from restart("n1")
        yield from shows(by, apart)
        proof = yield from act(ResetClock("n1"))
        assert abs(proof["off_ms"] - 100_000) < 5, proof
        yield from shows(0, apart)


def a_clock_that_strobes_jumps_there_and_back(apart: Nanos = 0) -> Telling:
    """The clock jumps by turns, until it is reset."""
    proof = yield from act(StrobeClock("n1", 60 * SECOND, 20 * MS))
    assert abs(proof["moved_ms"] - 60_000) < 5, proof
    shown: list[Nanos] = []
    for _ in range(30):
        shown.append((yield from ask("clock", node="n1")))
        yield Rest(7 * MS)
    steps = [b - a for a, b in pairwise(shown)]
    assert max(steps) > 59 * SECOND and min(steps) < -58 * SECOND, steps
    yield from act(ResetClock("n1"))
    for _ in range(10):
        yield from shows(0, apart)
        yield Rest(7 * MS)


def timers_keep_true_time_whatever_a_clock_shows() -> Telling:
    """A bump fires none early and holds none back."""
    alarms_of_n1 = partial(ask, "alarms", node="n1")
    for by in (-100 * SECOND, 100 * SECOND):
        before = yield from ask("clock", node="n2")
        yield from ask("alarm", SECOND, node="n1")
        yield from act(BumpClock("n1", by))
        assert (yield from alarms_of_n1()) == []
        ((_, took),) = yield from until(len, alarms_of_n1)
        passed = (yield from ask("clock", node="n2")) - before
        assert SECOND <= took - by <= passed, (took, passed)
        yield from act(ResetClock("n1"))
        yield from restart("n1")


def a_slow_disk_slows_what_is_persisted_there() -> Telling:
    """Nothing else is slow, and only until the disk is mended; the delayed syncs are counted."""

    def puts() -> Telling:
        yield Recorded()
        ops = yield [Do("put", 1, "n2"), Do("put", 1, "n1"), Do("echo", 1, "n3")]
        assert [op.type for op in ops] == [OK] * 3
        lines = yield Recorded()
        began = {op.process: op.time for op in lines if op.type == INVOKE}
        took = {op.node: op.time - began[op.process] for op in lines if op.type == OK}
        assert took["n1"] >= SLOW, took
        return took["n2"]

    yield from act(SlowDisk("n1", SLOW))
    yield from until(lambda took: took < SLOW, puts)
    proof = yield from act(MendDisk("n1", "slow"))
    assert proof["slowed"] >= 1, proof
    yield from ask("put", 2, node="n1")
    assert (yield from act(SlowDisk("n1", SLOW), MendDisk("n1", "slow"))) == {}


def a_crash_loses_what_was_not_synced_and_nothing_else() -> Telling:
    """A node also loses what it has acknowledged before it was synced."""
    yield from ask("put", 1, node="n1")
    yield from act(SlowDisk("n1", STUCK))
    hasty = yield Do("hasty", 2, "n1")
    assert hasty.type == OK
    yield Rest(200 * MS)
    proof = yield from act(Crash("n1"))
    assert (proof["signal"], proof["lost"]) == (9, 1), proof
    yield from act(MendDisk("n1", "slow"), Start("n1"))
    assert (yield from ask("list", node="n1")) == [1]
    yield from ask("put", 3, node="n1")
    assert (yield from act(Crash("n1")))["lost"] == 0
    yield from act(Start("n1"))
    assert (yield from ask("list", node="n1")) == [1, 3]


def a_torn_write_is_no_record() -> Telling:
    """A part of what was not synced stays; a node that starts finds whole records only, and can
    persist more."""
    yield from ask("put", 1, node="n1")
    yield from act(SlowDisk("n1", STUCK))
    yield Do("hasty", 2, "n1")
    yield Rest(200 * MS)
    proof = yield from act(Crash("n1", torn=True))
    assert (proof["signal"], proof["lost"], proof["torn"]) == (9, 1, 1), proof
    yield from act(MendDisk("n1", "slow"), Start("n1"))
    yield from ask("put", 3, node="n1")
    yield from restart("n1")
    assert (yield from ask("list", node="n1")) == [1, 3]


def a_node_whose_disk_is_full_ends() -> Telling:
    """The node acknowledges nothing that it could not write, is not blamed, and starts again when
    there is room."""
    yield from ask("put", 1, node="n1")
    yield from act(FillDisk("n1"))
    yield from ask("echo", node="n1")
    yield from lost("put", 2, node="n1")
    assert "n1" not in (yield Look()).up
    proof = yield from act(MendDisk("n1", "full"))
    assert proof == {"refused": 1, "ended": 1}, proof
    yield from act(Start("n1"))
    yield from ask("put", 3, node="n1")
    yield from restart("n1")
    assert (yield from ask("list", node="n1")) == [1, 3]


def a_node_with_a_damaged_record_does_not_start() -> Telling:
    """Until its disk is wiped; it is not blamed."""
    yield from act(Kill("n1"), Wipe("n1"))
    (few,) = yield Act((Corrupt("n1"),))
    assert not few.done and few.why
    yield from act(Start("n1"))
    for value in range(3):
        yield from ask("put", value, node="n1")
    yield from act(Kill("n1"))
    assert (yield from act(Corrupt("n1", 0.5))) == {"damaged": 1}
    (refused,) = yield Act((Start("n1"),))
    assert not refused.done and refused.proof == {"refused": 1}, refused
    assert refused.why and "n1" not in (yield Look()).up
    yield from act(Wipe("n1"), Start("n1"))
    assert (yield from ask("list", node="n1")) == []


def a_last_record_that_is_damaged_is_taken_for_torn() -> Telling:
    """Nothing tells the one from the other: it is gone, and the node starts."""
    for value in range(3):
        yield from ask("put", value, node="n1")
    yield from act(Kill("n1"), Corrupt("n1", last=True), Start("n1"))
    assert (yield from ask("list", node="n1")) == [0, 1]


def faults_of_a_node_begin_and_end_once() -> Telling:
    """What makes no sense is skipped, with a reason, and changes nothing."""
    yield from act(BumpClock("n1", SECOND), SlowDisk("n1", SLOW), FillDisk("n2"))
    yield from act(Kill("n3"), Pause("m1"))
    before = yield Look()
    assert before.ills == {("n1", "clock"), ("n1", "slow"), ("n2", "full")}, before.ills
    senseless: tuple[Action, ...] = (
        BumpClock("n1", SECOND), StrobeClock("n1", SECOND, MS), ResetClock("n2"),
        SlowDisk("n1", SLOW), MendDisk("n1", "full"), FillDisk("n2"), MendDisk("n2", "slow"),
        BumpClock("n3", SECOND), BumpClock("m1", SECOND), Crash("n3"), Corrupt("n1"),
        BumpClock("n9", SECOND), SlowDisk("n9", SLOW),
    )  # fmt: skip
    outcomes: list[Outcome] = yield Act(senseless)
    for action, outcome in zip(senseless, outcomes, strict=True):
        assert not outcome.done and outcome.why, f"{action} was carried out"
    assert (yield Look()) == before
    yield from act(ResetClock("n1"), MendDisk("n1", "slow"), MendDisk("n2", "full"))
    yield from act(Start("n3"), Resume("m1"))
    view: Any = yield Look()
    assert not view.ills


# --- links

heard_by_n2 = partial(ask, "heard", node="n2")
there_and_back = partial(ask, "relay", "n2", node="n1")


def messages_of_a_link_keep_their_order() -> Telling:
    """Without a fault every message arrives, once and in order."""
    heard = yield from tell_numbers("n1", "n2", range(200), heard=200)
    assert heard == list(range(200)), heard


def a_cut_link_delivers_nothing() -> Telling:
    """While it is cut; the proof counts what was dropped, and the mended link delivers again."""
    yield from tell_numbers("n1", "n2", range(3), heard=3)
    yield from act(Cut("a", PAIR))
    heard = yield from tell_numbers("n1", "n2", range(3, 8))
    assert heard == [0, 1, 2], heard
    proof = yield from act(Mend("a"))
    assert proof == {"dropped": 5}, proof
    heard = yield from tell_numbers("n1", "n2", range(8, 9), heard=4)
    assert heard == [0, 1, 2, 8], heard


def a_one_way_cut_passes_the_other_way() -> Telling:
    """A link is directed, and other links are not touched."""
    yield from act(Cut("a", PAIR))
    heard = yield from tell_numbers("n2", "n1", range(3), heard=3)
    assert heard == [0, 1, 2], heard
    yield from lost("relay", "n2", node="n1")
    yield from lost("relay", "n1", node="n2")  # the answer is what the cut drops
    assert (yield from ask("relay", "n3", node="n1")) > 0
    proof = yield from act(Mend("a"))
    assert proof == {"dropped": 2}, proof
    assert (yield from there_and_back()) > 0


def a_manager_is_an_end_of_links() -> Telling:
    """A manager is reached by its name, and its links can be cut."""
    assert (yield from ask("relay", "m1", node="n1")) > 0
    yield from act(Cut("a", (("m1", "n1"),)))
    yield from lost("relay", "m1", node="n1")
    assert (yield from ask("relay", "m1", node="n2")) > 0
    yield from act(Mend("a"))


def clients_can_be_cut_off() -> Telling:
    """A link is cut in either direction: a request that is lost does nothing, one whose answer is
    lost takes effect."""
    yield from act(Cut("in", ((CLIENTS, "n1"),)))
    yield from lost("put", "unheard", node="n1")
    yield from ask("echo", node="n2")
    yield from act(Mend("in"), Cut("out", (("n1", CLIENTS),)))
    yield from lost("put", "unanswered", node="n1")
    proof = yield from act(Mend("out"))
    assert proof == {"dropped": 1}, proof
    assert (yield from ask("list", node="n1")) == ["unanswered"]


def mending_one_tag_leaves_the_other() -> Telling:
    """Several disturbances are in force on one link, each until it is mended."""
    yield from act(Cut("a", PAIR), Cut("b", PAIR), Shape("c", PAIR, duplicate=1.0))
    yield from act(Mend("a"))
    assert (yield from tell_numbers("n1", "n2", range(2))) == []
    proof = yield from act(Mend("b"))
    assert proof == {"dropped": 2}, proof
    heard = yield from tell_numbers("n1", "n2", range(2, 3), heard=2)
    assert heard == [2, 2], heard
    proof = yield from act(Mend("c"))
    assert proof == {"duplicated": 1}, proof


def a_delay_slows_its_link() -> Telling:
    """Measured by the clock of the node that waits for the answer; delays of several tags add
    up."""
    yield from until(lambda took: took < 50 * MS, there_and_back)
    yield from act(Shape("a", PAIR, delay=60 * MS), Shape("b", PAIR, delay=50 * MS))
    assert (yield from there_and_back()) >= 110 * MS
    proof = yield from act(Mend("a"))
    assert proof == {"delayed": 1}, proof
    less = yield from until(lambda took: took < 110 * MS, there_and_back)
    assert less >= 50 * MS, less
    yield from act(Mend("b"))
    yield from until(lambda took: took < 50 * MS, there_and_back)


def a_cut_drops_what_is_on_its_way() -> Telling:
    """A message that a slow link holds back is lost with all others if the link is cut by then."""
    yield from act(Shape("slow", PAIR, delay=SECOND))
    yield [Do("tell", ("n2", [1, 2, 3]), "n1"), Act((Cut("a", PAIR),), after=100 * MS)]
    yield Rest(2 * SECOND)
    assert (yield from heard_by_n2()) == []
    proof = yield from act(Mend("slow"), Mend("a"))
    assert proof == {"dropped": 3}, proof


def jitter_keeps_the_order() -> Telling:
    """A link whose delay varies still delivers in order, as a connection does."""
    yield from act(Shape("a", PAIR, delay=10 * MS, jitter=10 * MS))
    heard = yield from tell_numbers("n1", "n2", range(30), heard=30)
    assert heard == list(range(30)), heard
    proof = yield from act(Mend("a"))
    assert proof == {"delayed": 30}, proof


def loss_loses_and_counts() -> Telling:
    """About the share that was asked for, and the proof counts exactly what is missing."""
    yield from act(Shape("a", PAIR, loss=0.5))
    yield from tell_numbers("n1", "n2", range(100))
    missing = (yield from act(Mend("a")))["lost"]
    heard = yield from until(lambda numbers: len(numbers) >= 100 - missing, heard_by_n2)
    assert heard == sorted(set(heard)) and 20 < len(heard) < 80, heard
    assert missing == 100 - len(heard), missing


def duplicates_come_twice_and_are_counted() -> Telling:
    """Every message is doubled where the probability is one."""
    yield from act(Shape("a", PAIR, duplicate=1.0))
    heard = yield from tell_numbers("n1", "n2", range(20), heard=40)
    assert sorted(heard) == sorted([*range(20), *range(20)]), heard
    proof = yield from act(Mend("a"))
    assert proof == {"duplicated": 20}, proof


def reordering_reorders_and_is_counted() -> Telling:
    """Some messages overtake others; none is lost."""
    yield from act(Shape("a", PAIR, reorder=0.3))
    heard = yield from tell_numbers("n1", "n2", range(100), heard=100)
    assert sorted(heard) == list(range(100)) != heard, heard
    proof = yield from act(Mend("a"))
    assert set(proof) == {"reordered"} and 5 < proof["reordered"] < 60, proof


# --- nodes


def what_was_acknowledged_survives_a_kill() -> Telling:
    """Persisted records are there again in order; one whose fate is unknown may be, others not."""
    acknowledged: set[int] = set()
    for crash in range(5):  # each a little later, when other writes are under way
        values = range(10 * crash, 10 * crash + 4)
        kill = Act((Kill("n1"),), after=(100 + 300 * crash) * US)
        ops = yield [*(Do("put", value, "n1") for value in values), kill]
        done = [op.type == OK for op in ops[:-1]]
        acknowledged |= {value for value, is_ok in zip(values, done, strict=True) if is_ok}
        yield from act(Start("n1"))
        records = yield from ask("list", node="n1")
        assert acknowledged <= set(records) and len(records) == len(set(records)), records
        assert set(records) <= {10 * i + j for i in range(crash + 1) for j in range(4)}, records
    yield from restart("n1")
    assert (yield from ask("list", node="n1")) == records


def a_snapshot_replaces_what_was_persisted() -> Telling:
    """A restarted node is given the snapshot's record and those after it."""
    yield from ask("put", "old", node="n1")
    yield from ask("shrink", "snapshot", node="n1")
    yield from ask("put", "new", node="n1")
    yield from restart("n1")
    assert (yield from ask("list", node="n1")) == ["snapshot", "new"]


def a_compaction_loses_and_doubles_nothing() -> Telling:
    """One record stands for all before it, from some time on; nobody sees when, also where the node
    is killed in between."""
    count = 0
    for pause in (0, 0, 20 * US, 200 * US, 2 * MS, 20 * MS):
        yield from ask("put", count, node="n1")
        yield from ask("compact", None, node="n1")
        yield from ask("put", count + 1, node="n1")
        count += 2
        if pause:
            yield Rest(pause)
            yield from restart("n1")
        assert (yield from ask("list", node="n1")) == list(range(count))
    yield from restart("n1")
    assert (yield from ask("list", node="n1")) == list(range(count))


def a_wiped_node_starts_with_nothing(unit: str = "records", count: int = 2) -> Telling:
    """The node persists new records again; a second wipe finds nothing."""
    yield from act(Kill("n1"), Wipe("n1"), Start("n1"))
    yield from ask("put", 1, node="n1")
    yield from ask("put", 2, node="n1")
    yield from ask("put", 1, node="n2")
    yield from act(Kill("n1"))
    assert (yield from act(Wipe("n1"))) == {unit: count}
    assert (yield from act(Wipe("n1"))) == {unit: 0}
    yield from act(Start("n1"))
    assert (yield from ask("list", node="n1")) == []
    yield from ask("put", 3, node="n1")
    yield from restart("n1")
    assert (yield from ask("list", node="n1")) == [3]
    assert (yield from ask("list", node="n2")) == [1]


def a_killed_node_forgets_what_it_did_not_persist() -> Telling:
    """The node neither answers while it is down nor remembers afterwards."""
    yield from tell_numbers("n2", "n1", range(3), heard=3)
    yield from act(Kill("n1"))
    yield from lost("echo", node="n1")
    yield from ask("echo", node="n2")
    yield from act(Start("n1"))
    assert (yield from ask("heard", node="n1")) == []
    assert (yield from ask("count", node="n1")) == 2


def timers_fire_once_when_they_are_due() -> Telling:
    """A timer set anew moves its time; a cancelled one never fires."""
    yield from ask("alarm", 900 * MS, node="n1")
    yield from ask("alarm", 60 * MS, node="n1")
    yield from ask("alarm", 800 * MS, node="n1")
    yield from ask("silence", 800 * MS, node="n1")
    yield Rest(30 * MS)
    yield from ask("alarm", 900 * MS, node="n1")
    alarms = yield from until(lambda alarms: len(alarms) > 1, partial(ask, "alarms", node="n1"))
    assert [delay for delay, _ in alarms] == [60 * MS, 900 * MS], alarms
    assert all(delay <= took for delay, took in alarms), alarms


def old_timers_never_fire() -> Telling:
    """A timer belongs to an incarnation: none of a killed node's fires after its start."""
    yield from ask("alarm", 150 * MS, node="n1")
    yield from ask("alarm", 150 * MS, node="n2")
    yield from restart("n1")
    yield from until(lambda alarms: len(alarms) == 1, partial(ask, "alarms", node="n2"))
    yield Rest(250 * MS)
    assert (yield from ask("alarms", node="n1")) == []


def a_paused_node_misses_time_and_keeps_its_state() -> Telling:
    """The node answers nothing until it is resumed; then its messages arrive, in order, and its
    timers fire."""
    yield from ask("put", 1, node="n1")
    yield from ask("alarm", 700 * MS, node="n1")
    proof = yield from act(Pause("n1"))
    assert proof == {"state": "stopped"}, proof
    yield from ask("tell", ("n1", [1, 2, 3]), node="n2")
    yield from lost("echo", node="n1")
    assert "n1" in (yield Look()).paused
    yield from act(Resume("n1"))
    assert (yield from ask("count", node="n1")) == 4
    ((_, took),) = yield from until(len, partial(ask, "alarms", node="n1"))
    assert took >= LIMIT, took
    heard = yield from until(lambda heard: len(heard) == 3, partial(ask, "heard", node="n1"))
    assert heard == [1, 2, 3], heard
    assert (yield from ask("list", node="n1")) == [1]
    assert not (yield Look()).paused


def a_paused_node_can_be_killed() -> Telling:
    """A killed node is neither up nor paused."""
    yield from act(Pause("n1"))
    proof = yield from act(Kill("n1"))
    assert proof == {"signal": 9}, proof
    view = yield Look()
    assert "n1" not in view.up and "n1" not in view.paused
    yield from act(Start("n1"))
    yield from ask("echo", node="n1")
    assert "n1" in (yield Look()).up


def a_node_that_is_asked_to_end_ends() -> Telling:
    """It has nothing to put in order first, and comes back from what it had persisted."""
    proof = yield from act(Terminate("n1"))
    assert proof == {"signal": 15}, proof
    assert "n1" not in (yield Look()).up
    yield from act(Start("n1", serves=True))
    yield from ask("echo", node="n1")


def actions_that_make_no_sense_are_skipped() -> Telling:
    """Each has a reason in its outcome, and changes nothing."""
    yield from act(Kill("n1"), Pause("n2"), Cut("a", PAIR))
    senseless: tuple[Action, ...] = (
        Kill("n1"), Pause("n1"), Resume("n1"), Start("n2"), Pause("n2"), Resume("n3"),
        Start("n9"), Mend("b"), Cut("a", PAIR), Cut("c", ()), Cut("d", (("n1", "n9"),)),
        Terminate("n1"), Terminate("n2"), Wipe("n2"), Wipe("n9"), Administer(invoke("vanish")),
    )  # fmt: skip
    before = yield Look()
    outcomes = yield Act(senseless)
    for action, outcome in zip(senseless, outcomes, strict=True):
        assert not outcome.done and outcome.why, f"{action} was carried out"
    assert (yield Look()) == before
    yield from act(Start("n1"), Resume("n2"), Mend("a"))


# --- runs


def after_an_unknown_outcome() -> Telling:
    """The next operation of a thread whose last one n1 did not answer; its process is another."""
    yield from act(Cut("a", ((CLIENTS, "n1"),)))
    lost = yield Do("echo")
    yield from act(Mend("a"))
    fresh = yield Do("echo")
    assert lost.type == INFO and fresh.process != lost.process, (lost, fresh)
    return fresh


def an_unknown_outcome_retires_the_process() -> Telling:
    """The next invocation of its thread comes from a new client; any other goes on with its own."""
    first, second = (yield Do("echo")), (yield Do("echo"))
    home, _, number = first.session.partition("/")
    assert second.session == f"{home}/{int(number) + 1}", (first, second)
    fresh = yield from after_an_unknown_outcome()
    assert fresh.session == "n1/1", fresh


def processes_share_a_client() -> Telling:
    """With a pipeline of two: threads 0 and 1 are one client, with two operations open at a time,
    which goes on after an unknown outcome; the next two are another."""
    ops = yield [Do("echo", i) for i in range(4)]
    assert [op.session for op in ops] == ["n1/1", "n1/2", "n2/1", "n2/2"], ops
    assert [op.value for op in ops] == [0, 1, 2, 3], ops
    fresh = yield from after_an_unknown_outcome()
    assert fresh.session == "n1/4", fresh


def what_a_client_observes_is_recorded_in_its_order() -> Telling:
    """The order also holds around a completion that comes together with events."""
    yield Do("see", 7)
    ops = yield Recorded()
    events = [op.value if op.process == "watch" else op.type for op in ops]
    assert events in (
        ["invoke", ["before", 7], "ok"],
        ["invoke", ["before", 7], "ok", ["after", 7]],
    )
    yield Rest(0)
    events += [op.value for op in (yield Recorded())]
    assert events == ["invoke", ["before", 7], "ok", ["after", 7]], events


def a_thread_has_a_home_among_the_nodes() -> Telling:
    """Thread i talks to node i mod n, never to a manager, and operations run side by side."""
    ops = yield [Do("echo", i) for i in range(5)]
    assert [op.node for op in ops] == ["n1", "n2", "n3", "n1", "n2"], ops
    assert [op.value for op in ops] == [0, 1, 2, 3, 4], ops


def the_newest_role_wins() -> Telling:
    """The highest epoch counts, a node's older word does not, and a kill clears it. What nodes say
    is in the history, too."""
    yield from ask("role", ("leader", 1), node="n1")
    yield from ask("role", ("leader", 3), node="n2")
    yield from ask("role", ("follower", 2), node="n2")
    yield from until(lambda seen: seen.with_role("leader") == ("n2",), view)
    roles: dict[str, list[Any]] = {}

    def recorded() -> Telling:
        for op in (yield Recorded()):
            if op.process == "watch":
                roles.setdefault(str(op.node), []).append(op.value)
        return roles

    two = [["leader", 3], ["follower", 2]]
    yield from until(lambda roles: roles == {"n1": [["leader", 1]], "n2": two}, recorded)
    yield from act(Kill("n2"))
    assert "n2" not in (yield Look()).roles
    yield from act(Start("n2"))
    seen = yield Look()
    assert seen.with_role("leader") == ("n1",) and "n2" not in seen.roles, seen


def times_are_since_the_start_and_in_order() -> Telling:
    """A driver reports ordered times since the start; a rest lasts at least as long as was
    asked."""
    yield from ask("echo", 1, node="n1")
    yield Rest(80 * MS)
    yield from ask("echo", 2, node="n1")
    times = [op.time for op in (yield Recorded())]
    assert times == sorted(times) and 0 <= times[0] < 60 * SECOND, times
    assert times[2] - times[1] >= 80 * MS, times


def what_nodes_held_and_noted_is_kept(has_log: bool = True) -> Telling:
    """At the end there is a dump of every node that is up, with what it holds, and none of one that
    is down; what a node noted is in <node>/node.log."""
    yield from ask("role", ("leader", 41), node="n1")
    yield from ask("put", "kept", node="n1")
    yield from ask("put", "kept", node="n2")
    yield from act(Kill("n3"))
    outcome = yield Over()
    ending, folder = outcome.ending, outcome.folder
    assert sorted(ending.dumps) == ["m1", "n1", "n2"], ending.dumps
    dump = ending.dumps["n1"]
    assert dump.state == ["kept"] and dump.log == ["kept"] * has_log and dump == ending.dumps["n2"]
    assert ending.dumps["m1"].digest != ending.dumps["n1"].digest
    assert ending.violation is None and not ending.node_failures, ending
    if folder is not None:
        text = (folder / "n1" / "node.log").read_text(encoding="utf-8")
        assert "leader" in text and "41" in text, text


PROMISES: Mapping[str, tuple[Promise, ...]] = {
    "links": (
        messages_of_a_link_keep_their_order,
        a_cut_link_delivers_nothing,
        a_one_way_cut_passes_the_other_way,
        a_manager_is_an_end_of_links,
        clients_can_be_cut_off,
        mending_one_tag_leaves_the_other,
        a_delay_slows_its_link,
        a_cut_drops_what_is_on_its_way,
        jitter_keeps_the_order,
        loss_loses_and_counts,
        duplicates_come_twice_and_are_counted,
        reordering_reorders_and_is_counted,
    ),
    "nodes": (
        what_was_acknowledged_survives_a_kill,
        a_snapshot_replaces_what_was_persisted,
        a_compaction_loses_and_doubles_nothing,
        a_wiped_node_starts_with_nothing,
        a_killed_node_forgets_what_it_did_not_persist,
        timers_fire_once_when_they_are_due,
        old_timers_never_fire,
        a_paused_node_misses_time_and_keeps_its_state,
        a_paused_node_can_be_killed,
        a_node_that_is_asked_to_end_ends,
        actions_that_make_no_sense_are_skipped,
    ),
    "clocks": (
        a_clock_that_is_bumped_shows_so_and_can_be_reset,
        a_clock_that_strobes_jumps_there_and_back,
        timers_keep_true_time_whatever_a_clock_shows,
    ),
    "disks": (
        faults_of_a_node_begin_and_end_once,
        a_slow_disk_slows_what_is_persisted_there,
        a_crash_loses_what_was_not_synced_and_nothing_else,
        a_torn_write_is_no_record,
        a_node_whose_disk_is_full_ends,
        a_node_with_a_damaged_record_does_not_start,
        a_last_record_that_is_damaged_is_taken_for_torn,
    ),
    "runs": (
        times_are_since_the_start_and_in_order,
        an_administrator_is_waited_for,
        an_administrator_that_is_not_answered_gives_up,
        an_unknown_outcome_retires_the_process,
        a_thread_has_a_home_among_the_nodes,
        what_a_client_observes_is_recorded_in_its_order,
        the_newest_role_wins,
        the_newest_members_are_seen,
        what_nodes_held_and_noted_is_kept,
    ),
}

# What is different where nodes are external programs, whichever driver runs them. None: it is not
# promised.
OF_PROGRAMS: Mapping[Promise, Promise | None] = {
    a_wiped_node_starts_with_nothing: partial(a_wiped_node_starts_with_nothing, "files", 1),
    what_nodes_held_and_noted_is_kept: partial(what_nodes_held_and_noted_is_kept, False),
    a_node_with_a_damaged_record_does_not_start: None,  # nobody else knows a program's records
    a_last_record_that_is_damaged_is_taken_for_torn: None,
    the_newest_role_wins: None,  # programs are asked for their roles, and their last word counts
    the_newest_members_are_seen: None,  # nobody asks them
}
