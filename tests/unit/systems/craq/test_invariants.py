"""The watchers of a chain and of its slots see each promise being broken."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.craq_chains import Chain, Chains, X, Y, entry_of, laid
from weaklink.harness.base.errors import InvariantViolated
from weaklink.systems.craq.cluster_config import SLOTS, Config, Layout, first_layout, slot_of
from weaklink.systems.craq.invariants import ChainInvariants, Custody, both, brief, held
from weaklink.systems.craq.message import (
    COMMIT,
    PREPARE,
    Decided,
    Done,
    Entry,
    Handover,
    Stage,
    Takeover,
    Update,
    Write,
)
from weaklink.systems.craq.store import Store


def written() -> tuple[Chain, ChainInvariants]:
    chain = Chain()
    chain.write("a")
    chain.flow()
    watcher = ChainInvariants()
    watcher.check(chain.nodes)
    return chain, watcher


def test_chain_that_works_is_not_accused() -> None:
    chain, watcher = written()
    chain.write("b", client="c2")
    chain.flow(lambda source, to, message: isinstance(message, Update))
    watcher.check(chain.nodes)
    chain.flow()
    watcher.check(chain.nodes)


def test_chain_of_which_nobody_is_to_be_seen_is_not_accused() -> None:
    """A fault at the very start comes while every node still waits for its disk."""
    ChainInvariants().check({})


def test_two_chains_of_one_epoch_are_seen() -> None:
    chain, watcher = written()
    chain["n2"].layout = replace(laid(Config(1, ("n2", "n3"))), version=2)
    with pytest.raises(InvariantViolated, match="two chains"):
        watcher.check(chain.nodes)


def test_committed_entries_that_differ_are_seen() -> None:
    chain, watcher = written()
    for name, value in (("n1", "b"), ("n2", "c")):
        chain[name].store.append(entry_of(2, "c2", value))
        chain[name].store.commit(2)
    with pytest.raises(InvariantViolated, match="has committed"):
        watcher.check(chain.nodes)


def test_member_that_lost_a_committed_entry_is_seen() -> None:
    chain, watcher = written()
    chain["n3"].store.truncate(0)
    with pytest.raises(InvariantViolated, match="has lost"):
        watcher.check(chain.nodes)


def test_log_longer_than_the_predecessors_is_seen() -> None:
    chain, watcher = written()
    chain["n3"].store.append(entry_of(2, "c2", "b"))
    with pytest.raises(InvariantViolated, match="its predecessor"):
        watcher.check(chain.nodes)


def test_log_that_is_no_prefix_of_the_predecessors_is_seen() -> None:
    chain, watcher = written()
    for name in ("n1", "n2", "n3"):
        chain[name].store.append(entry_of(2, "c2", name))
    with pytest.raises(InvariantViolated, match="its predecessor has"):
        watcher.check(chain.nodes)


@pytest.mark.parametrize("error", ["", "busy"])
def test_transaction_that_ends_in_two_chains_otherwise_is_seen(error: str) -> None:
    chains = Chains()
    watcher = ChainInvariants()
    chains.txn(["append", X, 1], ["append", Y, 2])
    decided = chains.until(Decided)
    watcher.check(chains.nodes)
    chains.lose()
    chains.hear("n3", replace(decided, error=error), "n1")
    chains.within()
    if error:
        with pytest.raises(InvariantViolated, match="ended in one chain with abort, in another"):
            watcher.check(chains.nodes)
    else:
        watcher.check(chains.nodes)


def two_chains(**changes: object) -> Layout:
    """n1 n2 | n3 n4, the second version."""
    first = first_layout(("n1", "n2", "n3", "n4"), chains=2)
    return replace(first, version=3, **changes)


def watch(**layouts: Layout) -> None:
    """Look at nodes that know these layouts, and hold nothing."""
    chain = Chain()
    for name, layout in layouts.items():
        chain[name].layout = layout
    ChainInvariants().check({name: chain[name] for name in layouts})


@pytest.mark.parametrize(
    ("layout", "what"),
    [
        (two_chains(wanted=(2, 1)), "too long"),
        (two_chains(chains=(Config(1, ("n1", "n2")), Config(3, ()))), "empty"),
        (two_chains(chains=(Config(1, ("n1", "n2")), Config(3, ("n2", "n4")))), "in two chains"),
    ],
)
def test_layout_that_cannot_be_is_seen(layout: Layout, what: str) -> None:
    with pytest.raises(InvariantViolated, match=what):
        watch(n2=layout)


def test_node_that_is_to_leave_does_not_make_its_chain_too_long() -> None:
    watch(n2=two_chains(wanted=(2, 1), out=("n4",)))


def test_two_layouts_of_one_version_are_seen() -> None:
    with pytest.raises(InvariantViolated, match="two layouts"):
        watch(n2=two_chains(), n3=two_chains(out=("n4",)))


# Entries in words

ENTRY = Entry(282, 5, "c5", 35, (Write(3, 7, [1, 2]),))


def test_entry_says_who_asked_and_what_it_writes() -> None:
    assert brief(ENTRY) == "entry 282 (epoch 5; request 35 of c5; writes 3=[1, 2] as version 7)"


def test_entry_of_nobody_and_parts_of_transactions_and_moves_are_said() -> None:
    nobody = Entry(1, 2, "", 0, (), error="left out")
    assert brief(nobody) == "entry 1 (epoch 2; error 'left out'; writes nothing)"
    assert "prepare of a transaction" in brief(replace(ENTRY, stage=Stage(PREPARE, 0)))
    assert "hands over slots 2 to 4" in brief(replace(ENTRY, move=Handover(1, 2, 5)))
    assert "takes part 3" in brief(replace(ENTRY, move=Takeover(1, 2, 5, 3, False, ())))


def test_two_that_are_alike_in_brief_are_said_whole() -> None:
    one, other = both(ENTRY, replace(ENTRY, value="told"))
    assert one != other and "told" in other
    assert both(ENTRY, replace(ENTRY, epoch=6))[0] == brief(ENTRY)


# --- slots: what is lost, doubled or taken in a move


HALF = SLOTS // 2
LOW = next(key for key in range(100) if slot_of(key) < HALF)
HIGH = next(key for key in range(100) if slot_of(key) >= HALF)
HANDOVER = Handover(7, 0, HALF)
TAKEOVER = Takeover(7, 0, HALF, 1, True, (Done("c1", 1, True, "a", 1),))


def entry(seq: int, key: Any = None, move: Any = None, writes: Any = ()) -> Entry:
    """Of c1's write of "a", or of a move."""
    if move is not None:
        return Entry(seq, 1, "", 0, writes, move=move)
    return Entry(seq, 1, "c1", seq, (Write(key, seq, "a"),), "a", seq)


def custody(*logs: tuple[int, Entry]) -> Custody:
    """After these entries of chains were committed."""
    watcher, committed = Custody(2), {0: Store(), 1: Store()}
    for chain, one in logs:
        watcher.saw(chain, one, committed[chain].log)
        committed[chain].append(one)
    return watcher


WRITTEN = (0, entry(1, LOW))
HANDED = (0, entry(2, move=HANDOVER))
TAKEN = (1, entry(1, move=TAKEOVER, writes=(Write(LOW, 1, "a"),)))


def test_move_that_is_right_is_not_accused_whichever_is_seen_first() -> None:
    assert custody(WRITTEN, HANDED, TAKEN).unexplained == []
    early = custody(TAKEN)
    assert early.unexplained == [7]
    early.saw(0, HANDED[1], [WRITTEN[1]])
    assert early.unexplained == []


@pytest.mark.parametrize(
    "logs",
    [
        [(0, entry(1, HIGH))],
        [(1, entry(1, LOW))],
        [(0, entry(1, move=HANDOVER)), (0, entry(2, LOW))],
    ],
)
def test_update_of_a_key_that_is_another_chains_is_seen(logs: list[tuple[int, Entry]]) -> None:
    with pytest.raises(InvariantViolated, match="not its slot"):
        custody(*logs)


def test_chain_that_hands_over_what_it_has_not_is_seen() -> None:
    with pytest.raises(InvariantViolated, match="has not"):
        custody((1, entry(1, move=HANDOVER)))


@pytest.mark.parametrize(
    ("taken", "what"),
    [
        (entry(1, move=TAKEOVER), "keys"),
        (entry(1, move=TAKEOVER, writes=(Write(LOW, 2, "a"),)), "keys"),
        (entry(1, move=TAKEOVER, writes=(Write(LOW, 1, "a"), Write(HIGH, 1, "a"))), "keys"),
        (entry(1, move=replace(TAKEOVER, done=()), writes=(Write(LOW, 1, "a"),)), "requests"),
    ],
)
def test_what_is_lost_or_made_anew_is_seen(taken: Entry, what: str) -> None:
    with pytest.raises(InvariantViolated, match=what):
        custody(WRITTEN, HANDED, (1, taken))


def test_part_that_is_taken_twice_is_seen() -> None:
    again = replace(TAKEN[1], seq=2)
    with pytest.raises(InvariantViolated, match="after 1"):
        custody(WRITTEN, HANDED, TAKEN, (1, again))


# Which requests go with a Handover: the store and the watcher say the same

GOING = Handover(9, 0, 1)
OPENED = Entry(1, 1, "c1", 5, (Write(LOW, 1, "a"),), (), stage=Stage(PREPARE, 1))
ENDED = Entry(3, 1, "c1", 5, (Write(LOW, 1, "a"),), None, stage=Stage(COMMIT, 1))


def told(id: int, is_told: bool) -> Entry:
    """The home of a transaction, where it has ended, hands over other keys."""
    done = (Done("c1", id, is_told),)
    return Entry(2, 1, "", 0, (), move=Takeover(3, SLOTS - 1, SLOTS, 1, True, done))


def handed(*log: Entry) -> dict[str, int]:
    """Client -> the last request that goes with a Handover after this log, as a store has it."""
    store = Store()
    store.extend(log)
    store.append(Entry(len(log) + 1, 1, "", 0, (), move=GOING))
    return {one.client: one.id for one in store.handed[GOING.number].done}


def test_transaction_that_is_open_here_and_has_ended_at_home_counts_as_done() -> None:
    log = (OPENED, told(5, True))
    assert handed(*log) == held(log, GOING).done == {"c1": 5}


def test_transaction_that_is_open_counts_as_not_done_whatever_a_chain_beside_its_home_says() -> (
    None
):
    log = (OPENED, told(5, False))
    assert handed(*log) == held(log, GOING).done == {"c1": 4}


def test_client_whose_first_request_is_open_at_the_other_chain_has_done_none() -> None:
    log = (replace(told(0, False), seq=1),)
    assert handed(*log) == held(log, GOING).done == {"c1": 0}


def test_transaction_that_has_ended_counts_as_done() -> None:
    for log in ((OPENED, told(4, False), ENDED), (OPENED, told(5, True), ENDED)):
        assert handed(*log) == held(log, GOING).done == {"c1": 5}
