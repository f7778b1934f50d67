"""Compare the lock checkers with brute-force searches for an execution of a correct lock."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import combinations, permutations, product
from random import Random
from typing import Any, NamedTuple

import pytest

from tests.support.builders.histories import MS, build_history, keyed_op
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.properties.mutex import MutexChecker
from weaklink.checker.zookeeper.recipes.leader_election import LeaderElectionChecker
from weaklink.checker.zookeeper.recipes.lock import LockRecipeChecker

LAST_ZXID = 12
ENDINGS = ("ok", "fail", "info", None)  # The outcome of the release, if there is one.


class ZnodeHolder(NamedTuple):
    token: int
    acquired: int
    ending: str | None
    released: int


def has_znode_execution(holders: Sequence[ZnodeHolder]) -> bool:
    """Try all zxids for the unknown deletions; each holder must have had the oldest znode."""
    choices = [[h.released] if h.ending == "ok" else range(LAST_ZXID + 1) for h in holders]
    return any(
        all(
            holder.token
            == min(
                (
                    other.token
                    for other, deleted in zip(holders, deletions, strict=True)
                    if other.token <= holder.acquired < deleted
                ),
                default=None,
            )
            for holder in holders
        )
        for deletions in product(*choices)
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("checker", "acquire", "release"),
    [
        (LockRecipeChecker(), "acquire", "release"),
        (LockRecipeChecker(fenced=False), "acquire", "release"),
        (LeaderElectionChecker(), "lead", "resign"),
    ],
)
def test_recipe_checker_agrees_with_brute_force(
    seeds: Seeds, checker: Any, acquire: str, release: str
) -> None:
    verdicts: Counter[str] = Counter()
    for seed in seeds(150):
        rng = Random(seed)
        holders = []
        for token in rng.sample(range(1, 8), rng.choice([2, 3])):
            acquired = token + rng.randrange(3)
            ending = rng.choice(ENDINGS)
            holders.append(ZnodeHolder(token, acquired, ending, acquired + rng.randint(1, 3)))
        ops = []
        has_write = rng.random() < 0.7
        for process, holder in enumerate(holders):
            token_field = {"token": holder.token}
            ops.append(
                keyed_op(0, 1, process, acquire, None, token_field, position=holder.acquired)
            )
            if has_write and holder == max(holders):
                ops.append(keyed_op(2, 3, process, "write", 1, 1, position=holder.acquired + 1))
            if holder.ending:
                zxid = {"position": holder.released} if holder.ending == "ok" else {}
                ops.append(keyed_op(4, 5, process, release, outcome=holder.ending, **zxid))
        without_violation = "valid" if has_write else "unknown"
        expected = without_violation if has_znode_execution(holders) else "invalid"
        assert checker.check(build_history(*ops), UnlimitedBudget()).verdict == expected, holders
        verdicts[expected] += 1
    assert verdicts.total() < 300 or len(verdicts) == 3


class TimedHolder(NamedTuple):
    called: int
    granted: int
    ending: str | None
    release_called: int


def has_timed_execution(holders: Sequence[TimedHolder], lease: int | None, session: bool) -> bool:
    """Try all orders of the holders, each getting and losing the lock as early as it can."""
    for order in permutations(holders):
        free: float = 0
        for holder in order:
            start = max(free, holder.called)
            if start > holder.granted:
                break
            ends = [holder.release_called if holder.ending else float("inf")]
            ends += [holder.called + lease] if lease else []
            ends += [start] if session and holder.ending != "ok" else []
            free = max(start, min(ends))
        else:
            return True
    return False


@pytest.mark.parametrize(("lease", "session"), list(product([None, 6], [False, True])))
def test_mutex_checker_agrees_with_brute_force(
    seeds: Seeds, lease: int | None, session: bool
) -> None:
    checker = MutexChecker(lease and lease * MS, session_bound=session)
    for seed in seeds(400):
        rng = Random(seed)
        holders = []
        ops = []
        for process in range(rng.randint(2, 4)):
            called = rng.randrange(20)
            granted = called + rng.randint(1, 8)
            holder = TimedHolder(called, granted, rng.choice(ENDINGS), granted + rng.randint(1, 9))
            holders.append(holder)
            ops.append(keyed_op(called, granted, process, "acquire"))
            if holder.ending:
                start = holder.release_called
                ops.append(keyed_op(start, start + 1, process, "release", outcome=holder.ending))
        verdict = checker.check(build_history(*ops), UnlimitedBudget()).verdict
        assert (verdict != "invalid") == has_timed_execution(holders, lease, session), holders


def test_fencing_tokens_agree_with_brute_force(seeds: Seeds) -> None:
    checker = MutexChecker(lease=1, fencing=True)  # Each lease ends before its acquire returns.
    for seed in seeds(200):
        rng = Random(seed)
        starts = [rng.randrange(12) for _ in range(rng.randint(2, 4))]
        grants = [(start, start + rng.randint(1, 6), rng.randrange(6)) for start in starts]
        ops = [
            keyed_op(start, end, process, "acquire", result=token)
            for process, (start, end, token) in enumerate(grants)
        ]
        has_order = any(
            all(
                token < later_token and start <= later_end
                for (start, _, token), (_, later_end, later_token) in combinations(order, 2)
            )
            for order in permutations(grants)
        )
        verdict = checker.check(build_history(*ops), UnlimitedBudget()).verdict
        assert (verdict == "valid") == has_order, grants
