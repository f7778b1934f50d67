"""The checker `transactions`: which levels of isolation does a history of transactions keep?"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import chain, combinations, islice
from typing import Any

import numpy as np
from msgspec.structs import replace

from weaklink.checker.base.minimize import fewest
from weaklink.checker.base.op_queries import Unfit
from weaklink.checker.base.violation import DRAWN, Violation, result_of, with_others
from weaklink.checker.transactions.cycle_proof import Proof
from weaklink.checker.transactions.explanation import Explanation
from weaklink.checker.transactions.isolation_levels import (
    KEYS,
    LEVELS,
    STRICT,
    Level,
    implied,
    level as named,
)
from weaklink.checker.transactions.micro_ops import Parts, key_by_key, parts, starting
from weaklink.checker.transactions.reads_from import BREAKS, Flaw, Observed, observed, sifted
from weaklink.checker.transactions.solver import LevelResult, judge, judge_all
from weaklink.harness.base.errors import nearest
from weaklink.harness.contracts.checker import Budget, Result, Verdict, worst
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, OK, TYPES

STRICTEST = STRICT.name  # the level that is asked for where none is named
WAYS = 200  # ways that are tried to take the reads that may be of a first value
MOST = 50  # a proof that needs more transactions than this is not made any smaller

# Reads that show no one version of their key: with them, there would be cycles that say the same.
TORN = ("unrepeatable", "duplicate-elements", "incompatible-order")
# What cannot be allowed by its name, and the strongest level that allows it.
CYCLES = {
    "G2-item": "snapshot-isolation",
    "G-nonadjacent": "parallel-snapshot-isolation",
    "lost-update": "prefix",
    "G-single": "monotonic-atomic-view",
    "G1c": "read-uncommitted",
}


class Transactions:
    """The checker `transactions`: does the history keep `level`, by any of its names
    (checker.transactions.level), or each of several, separated by commas? `linearizable-keys` may
    be among them. Operations are transactions over lists or registers (checker.transactions.parts).

    `initial` is what registers hold at first, or a map of keys to that. `allow` names anomalies of
    single reads (observed.BREAKS) that the database does not promise to avoid. Raises ValueError.

    Result.data: `models` has the verdict on each level that was decided, `strongest` one that holds
    while none above it is known to ("none" where none holds), `statement` says both, and `names`
    counts the anomalies by name, `allowed` those that were let pass. Unknown where an operation is
    no transaction, where it is not known who wrote what one read, or the budget is spent.
    """

    name = "transactions"

    def __init__(
        self, level: str = STRICTEST, *, initial: Any = None, allow: str | Sequence[str] = ()
    ) -> None:
        if not isinstance(level, str):
            raise ValueError(f"a level of isolation has a name, not {level!r}")
        self._levels = tuple(dict.fromkeys(map(named, level.split(","))))
        self._initial = initial
        names = allow if isinstance(allow, (list, tuple)) else str(allow).split(",")
        self._allowed = {_allowable(str(name).strip()) for name in names if name}

    def check(self, history: History, budget: Budget) -> Result:
        """Valid, invalid with the reads or the cycles that rule the level out, or unknown."""
        try:
            asked = parts(history)
            if self._initial is None:
                return self._judged(asked, budget)
            if asked.over_lists and (len(asked.elements) or asked.is_write.any()):
                message = "lists are empty at first: a first value is for registers"
                return Result.unknown(Code.MALFORMED_HISTORY.finding(message))
            return self._from_first(replace(asked, over_lists=False), budget)
        except Unfit as error:
            return Result.unknown(error.finding(history))

    def _from_first(self, asked: Parts, budget: Budget) -> Result:
        """Where a first value is written again, a read of it may be of either. The history is
        invalid if it is so without those reads, or whichever way they are taken."""
        likely, doubtful = starting(asked, self._initial)
        certain = self._judged(likely.without(list(doubtful)), budget)
        if certain.verdict != Verdict.VALID or not doubtful:
            return certain
        ways = chain.from_iterable(combinations(doubtful, n) for n in range(len(doubtful) + 1))
        results = []
        for others in map(list, islice(ways, WAYS)):
            value = likely.value.copy()
            value[others] = [doubtful[read] for read in others]
            results.append(self._judged(replace(likely, value=value), budget))
            if results[-1].verdict == Verdict.VALID:
                return results[-1]
            if budget.expired():
                break
        reads = "some reads may be of the first value, or of a write of the same value"
        if [result.verdict for result in results].count(Verdict.INVALID) < 2 ** len(doubtful):
            message = f"{reads}; of {len(results)} ways to take them, none fits"
            return Result.unknown(Code.AMBIGUOUS_HISTORY.finding(message, tried=len(results)))
        note = f"{reads}: it is invalid whichever way they are taken"
        return replace(results[0], data={**results[0].data, "assumed": [note]})

    def _judged(self, asked: Parts, budget: Budget) -> Result:
        asked, counts = sifted(asked, self._allowed)
        seen = observed(asked)
        untorn = _untorn(asked, seen.flaws)
        allowed = [flaw for flaw in seen.flaws if flaw.name in self._allowed]
        flaws = [flaw for flaw in seen.flaws if flaw.name not in self._allowed]
        if allowed:
            seen = replace(observed(_untorn(asked, allowed)), flaws=flaws)
        levels = [level for level in self._levels if level != KEYS]
        weaker = {weaker for level in levels for weaker in implied(level)}
        verdicts = judge_all(seen, budget, levels)
        if KEYS not in self._levels:  # which forbids them all
            flaws = [flaw for flaw in flaws if Level(BREAKS[flaw.name]) in weaker]
        behind = _sound(untorn) if flaws else seen  # a wrong read must not hide a cycle
        found = judge_all(behind, budget, levels) if flaws else verdicts
        cycles = _cycles(asked, behind, found, weaker, budget)
        if KEYS in self._levels:
            each, of_keys = _each_key(untorn, found, budget)
            verdicts[KEYS] = LevelResult(Verdict.INVALID) if flaws else each
            cycles += of_keys
        verdict = worst(verdicts[level].verdict for level in self._levels)
        data = _counted(asked, seen) | _held(verdicts, self._levels)
        if counts := counts + Counter(flaw.name for flaw in allowed):
            data["allowed"] = dict(counts)
            data["statement"] += f" (allowed: {', '.join(f'{n:,} {k}' for k, n in counts.items())})"
        if verdict == Verdict.VALID:
            return Result(Verdict.VALID, None, data)
        if verdict == Verdict.UNKNOWN:
            causes = (verdicts[level].cause for level in self._levels)
            return Result.unknown(next(filter(None, causes)), data)
        return _invalid(asked, flaws, cycles, data)


def _allowable(name: str) -> str:
    """The name of an anomaly that can be allowed, as BREAKS has it. Raises ValueError."""
    known = {each.lower(): each for each in (*BREAKS, *CYCLES)}.get(name.lower())
    if known in CYCLES:
        raise ValueError(f"to allow {known}, ask for a weaker level, such as {CYCLES[known]}")
    if known is None:
        raise ValueError(f"cannot allow {name!r}: {nearest(name, list(BREAKS))}")
    return known


def _untorn(asked: Parts, flaws: Sequence[Flaw]) -> Parts:
    return asked.without([flaw.read for flaw in flaws if flaw.name in TORN])


def _sound(asked: Parts) -> Observed:
    """What came of transactions, as if no read were wrong by itself."""
    return replace(observed(asked), flaws=())


def _cycles(
    asked: Parts,
    seen: Observed,
    verdicts: Mapping[Level, LevelResult],
    levels: Collection[Level],
    budget: Budget,
) -> list[Violation]:
    """A cycle for each of the weakest of these levels that are broken."""
    cycles = [
        Explanation(asked).cycle(_smallest(seen, verdict.proof, level, budget), level)
        for level, verdict in verdicts.items()
        if level in levels and verdict.proof
        if all(verdicts[weaker].verdict != Verdict.INVALID for weaker in implied(level)[1:])
    ]
    return list({(one.kind, *one.edges): one for one in reversed(cycles)}.values())[::-1]


def _each_key(
    asked: Parts, verdicts: Mapping[Level, LevelResult], budget: Budget
) -> tuple[LevelResult, list[Violation]]:
    """Whether each key by itself is linearizable, and a cycle where one is not."""
    if verdicts[STRICT].verdict == Verdict.VALID:
        return verdicts[STRICT], []
    apart = key_by_key(asked)
    seen = _sound(apart)
    verdict = judge(seen, STRICT, budget)
    proof = verdict.proof and _smallest(seen, verdict.proof, STRICT, budget)
    return verdict, [Explanation(apart).cycle(proof, KEYS)] if proof else []


def _smallest(seen: Observed, proof: Proof, level: Level, budget: Budget) -> Proof:
    """A proof of which no transaction can be left out, unless time is short or there are many."""

    def are_enough(some: list[int]) -> bool:
        nonlocal proof
        kept = proof.transactions().intersection(some)
        if kept != proof.transactions() and not budget.expired():
            proof = judge(seen.only(sorted(kept)), level, budget).proof or proof
        return proof.transactions() <= kept

    fewest(sorted(proof.transactions(), reverse=True), are_enough, MOST)  # the latest go first
    return proof


def _invalid(
    asked: Parts, flaws: Sequence[Flaw], cycles: Sequence[Violation], data: dict[str, Any]
) -> Result:
    """All anomalies counted by name, and some of them told: first a read of each kind that is wrong
    by itself, then the cycles."""
    firsts = list({flaw.name: flaw for flaw in reversed(flaws)}.values())
    others = [flaw for flaw in flaws if flaw not in firsts]
    rest = others[: max(DRAWN - len(firsts) - len(cycles), 0)]
    reads = [Explanation(asked).flaw(flaw) for flaw in (*firsts, *rest)]
    told = (*reads[: len(firsts)], *cycles, *reads[len(firsts) :])
    names = Counter([*(flaw.name for flaw in flaws), *(cycle.kind for cycle in cycles)])
    result = result_of(asked.history, told, data | {"names": dict(names)} | _hints(asked, flaws))
    return with_others(result, names.total() - 1, "anomaly", "anomalies")


def _hints(asked: Parts, flaws: Sequence[Flaw]) -> dict[str, list[str]]:
    """What else can be asked, where the history looks as if that was meant."""
    hints = []
    unwritten = [flaw.read for flaw in flaws if flaw.name in ("phantom", "future-read")]
    if unwritten and not asked.over_lists and not asked.first:
        keys = asked.key[unwritten]
        nulls = asked.is_read & (asked.value == 0)
        seen = {(asked.key[read], formatting.value(asked.told(read))) for read in unwritten}
        over = asked.is_write & (asked.ret[asked.txn] < asked.call[asked.txn[unwritten[0]]])
        is_refuted = keys[0] in asked.key[over] or np.isin(keys, asked.key[nulls]).any()
        if len(seen) == len(set(keys)) and not is_refuted:
            first, *others = {value for _, value in seen}
            what = "had first values, give them" if others else f"held {first} at first, give it"
            hints.append(f"if registers {what} with --initial")
    if any(flaw.name == "internal" for flaw in flaws):
        hints.append("if transactions need not see their own writes, say --allow internal")
    return {"hints": hints} if hints else {}


def _counted(asked: Parts, seen: Observed) -> dict[str, Any]:
    """How many transactions there are."""
    counts = np.bincount(asked.outcome, minlength=len(TYPES)).tolist()
    ok, failed = counts[TYPES.index(OK)], counts[TYPES.index(FAIL)]
    return {
        "transactions": len(asked),
        "ok": ok,
        "failed": failed,
        "unknown": len(asked) - ok - failed,
        "unknown_but_seen": int(seen.happened.sum()) - ok,
        "keys": seen.keys,
        "names": {},
    }


def _held(verdicts: Mapping[Level, LevelResult], asked: Sequence[Level]) -> dict[str, Any]:
    """Which levels held, see Transactions."""
    held = [level for level in LEVELS if verdicts[level].verdict == Verdict.VALID]
    below = {weaker for level in held for weaker in implied(level)[1:]}
    strongest = next((level.name for level in held if level not in below), "none")
    words = {Verdict.INVALID: "not {}", Verdict.UNKNOWN: "whether {} is not known"}
    missed = [level for level in asked if verdicts[level].verdict != Verdict.VALID]
    denials = [words[verdicts[level].verdict].format(level.name) for level in missed]
    kept = " and ".join(level.name for level in asked if level not in missed) or strongest
    statement = ", ".join([*denials, *([f"but {kept}"] if held else [])]) if denials else strongest
    if KEYS in asked and not denials and strongest != STRICTEST:
        statement = f"{strongest} and {KEYS.name}" if held else KEYS.name
    decided = {
        level.name: verdict.verdict
        for level, verdict in verdicts.items()
        if verdict.verdict != Verdict.UNKNOWN
    }
    return {"strongest": strongest, "statement": statement, "models": decided}
