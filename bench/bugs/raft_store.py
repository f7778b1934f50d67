"""Planted variants of the key-value store on the log: its operations, its window, its leases."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from weaklink.bugs.plant import Make, bug, harmless, machine, node
from weaklink.bugs.raft import planted
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.workload import Variant, changed
from weaklink.systems.raft.message import Ask, Entry, Voted
from weaklink.systems.raft.raft import Election, Leader, Lease, Raft
from weaklink.systems.raft.state_machine import (
    APPEND,
    READ,
    Add,
    Command,
    Done,
    Extend,
    Txn,
    Value,
    Values,
    Window,
)
from weaklink.systems.raft.store import Replica, Write


def leasing(type_: type[Lease]) -> Make:
    """Replaces the leases of a store's leaders."""
    return planted(leader_type=type("PlantedLeader", (Leader,), {"lease_type": type_}))


# --- operations


class AppendsTwice(Values):
    """Does an append as often as it is in the log; all else is done once."""

    def apply(self, entry: Entry[Command], position: int) -> Done | None:
        if isinstance(entry.command, Extend):
            done = Done(position, self.do(entry.command))
            self.window.add(entry.client, entry.seq, done)
            return done
        return super().apply(entry, position)


class CountsAtOnce(Replica):
    """Answers an increment with the number that is there when it answers."""

    def on_applied(self, entry: Entry[Any], result: Any) -> None:
        key = (entry.client, entry.seq)
        if isinstance(entry.command, Add) and key in self._writes:
            self._proposed.discard(key)
            self._counted[key] = entry.command.key
            return
        super().on_applied(entry, result)

    def on_settled(self) -> None:
        for (client, seq), key in self._counted.items():
            waiting = self._writes.pop((client, seq), None)
            if waiting is not None:
                number = self.machine.values.get(key)
                self._answer(waiting[0], seq, Done(self.position, Value(number)))
        self._counted.clear()
        super().on_settled()

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._counted: dict[tuple[str, int], Any] = {}


class WindowNotSaved(Values):
    """A snapshot holds the values, and not what was done for whom."""

    def load(self, parts: Any) -> None:
        super().load(parts)
        self.window = Window()


class HalfApplied(Values):
    """Now and then stops in the middle of a transaction's appends, and says that all is done."""

    often = 12  # a list of so many elements takes no more by a later part

    def transact(self, parts: Any) -> Value:
        skipped = next((i for i, part in enumerate(parts) if i and self._stops(part)), len(parts))
        left = [i for i, (f, *_) in enumerate(parts) if i < skipped or f != APPEND]
        done = super().transact([parts[i] for i in left])
        answers = dict(zip(left, done.value, strict=True))
        return Value([answers.get(i, list(part)) for i, part in enumerate(parts)])

    def _stops(self, part: Any) -> bool:
        f, key, _ = part
        return f == APPEND and len(self.values.get(key) or ()) % self.often == self.often - 1


class ReadsFirst(Replica):
    """Fills in a transaction's reads from the state that the node has when it is asked."""

    def _on_write(self, source: str, write: Write[Any]) -> None:
        is_done = self.machine.window.find(write.client, write.seq) is not None
        if isinstance(write.command, Txn) and source not in self.members and not is_done:
            query, keys = self.machine.values.get, self._read_first(write.command.parts)
            self._early[write.client, write.seq] = {key: query(key) for key in keys}
        super()._on_write(source, write)

    def _read_first(self, parts: Any) -> list[Any]:
        """The keys whose reads are of then."""
        return [key for _, key, _ in parts]

    def _answer(self, to: str, seq: int, done: Done) -> None:
        own = self._early.pop((to, seq), None)
        if own and isinstance(done.result.value, list):
            answers = []
            for f, key, value in done.result.value:
                if f == APPEND:
                    own[key] = [*(own[key] or ()), value]
                answers.append([f, key, own.get(key, value) if f == READ else value])
            done = Done(done.position, Value(answers))
        super()._answer(to, seq, done)

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._early: dict[tuple[str, int], dict[Any, Any]] = {}


class ReadsOneFirst(ReadsFirst):
    """Does so with the first key of a transaction that only reads."""

    def _read_first(self, parts: Any) -> list[Any]:
        return [parts[0][1]] if all(f == READ for f, *_ in parts) else []


# --- leases


class FromReceipt(Lease):
    """Counts a lease from when the answers came, not from when the round began."""

    def sent(self, round_: int, now: Nanos) -> Nanos:
        return now


class KeptAfterTransfer(Lease):
    """Keeps the lease after another node was told to lead."""

    def give_up(self) -> None:
        """Keep the lease."""


class TooLong(Lease):
    """Is twice as long as a voter waits, and three tenths."""

    def holds(self, since: Nanos, now: Nanos) -> bool:
        return bool(self.length) and now < since + 5 * self.length // 2


class Fickle(Election):
    """Votes for a candidate although a leader lives."""

    def is_steadfast(self, now: Nanos) -> bool:
        return False

    def _would_vote(self, ask: Ask, now: Nanos) -> Voted:
        granted = ask.term > self.raft.term and self._may_vote(ask)
        return Voted(ask.term if granted else self.raft.term, granted, True)


class Forgetful(Raft[Any]):
    """Votes at once after it has started, though it may have heard of a leader just before."""

    def start(self, stored: Any, now: Nanos) -> None:
        super().start(stored, now)
        self._led = now - self.timing.steadfast


# --- correct ones


class Shorter(Lease):
    """Lasts half as long."""

    def holds(self, since: Nanos, now: Nanos) -> bool:
        return super().holds(since, now + self.length // 2)


def rounds_only(built: Any) -> Any:
    """Leaders have no leases."""
    return changed(built, timing=replace(built.timing, lease=0))


KV, TXN, LEASE = "raft-kv", "raft-txn", "raft-lease"
HANDOVER, STEADFAST = "raft-handover", "raft-steadfast"

VARIANTS: dict[str, Variant] = {
    "append-twice": bug(
        "an append that is asked for again is done again", machine(AppendsTwice), KV
    ),
    "count-at-once": bug(
        "an increment is told the number that is there when it is answered, not its own",
        node(CountsAtOnce),
        KV,
    ),
    "window-not-saved": bug(
        "a snapshot does not say what was done for whom", machine(WindowNotSaved), KV
    ),
    "txn-half-applied": bug(
        "a transaction may stop in the middle, with what it has done by then",
        machine(HalfApplied),
        TXN,
        by="transactions",
    ),
    "txn-reads-first": bug(
        "a transaction's reads are of when it was asked, not of when it is done: lost update",
        node(ReadsFirst),
        TXN,
        by="transactions",
    ),
    "txn-reads-apart": bug(
        "a transaction that only reads has its first key from before the others: read skew",
        node(ReadsOneFirst),
        TXN,
        by="transactions",
    ),
    "lease-from-receipt": bug(
        "a leader's lease counts from when answers came, not from what they answer was sent",
        leasing(FromReceipt),
        LEASE,
    ),
    "lease-kept-after-transfer": bug(
        "a leader that has told another to lead still answers under its lease",
        leasing(KeptAfterTransfer),
        HANDOVER,
    ),
    "lease-too-long": bug(
        "a leader's lease is longer than voters wait for it", leasing(TooLong), LEASE
    ),
    "lease-without-stickiness": bug(
        "voters that hear of a leader vote for another",
        planted(election_type=Fickle),
        STEADFAST,
    ),
    "lease-forgotten": bug(
        "a voter that restarts votes at once, though it has just heard of a leader",
        planted(Forgetful),
        STEADFAST,
    ),
    "short-lease": harmless("leases are half as long", leasing(Shorter)),
    "no-lease": harmless("every read waits for a round", rounds_only),
}
