"""What a response omits is compared as absent, or prevents a pass. It never matches."""

from __future__ import annotations

from collections import Counter
from itertools import permutations
from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, ok_op
from tests.support.seeds import Seeds
from weaklink import check
from weaklink.harness.history.history import History

Step = tuple[str, Any, Any]  # The name, the argument and the result.
TimedStep = tuple[int, int, Step]  # With its start and its end.

MULTI_KEY_MODELS = ("multi-register", "multi-kv")
WRITE_BOTH: Step = ("write", {"a": 1, "b": 2}, None)
BOTH_KEYS = {"a": None, "b": None}


def make_history(calls: list[TimedStep]) -> History:
    """Return a history in which each call succeeds, and has its own process."""
    return build_history(
        *(
            [(start, process, "invoke", f, argument), (end, process, "ok", f, result)]
            for process, (start, end, (f, argument, result)) in enumerate(calls)
        )
    )


def make_sequence(*steps: Step) -> History:
    return make_history([(2 * i, 2 * i + 1, step) for i, step in enumerate(steps)])


def judge(model: str, *steps: Step, **options: Any) -> str:
    return check(make_sequence(*steps), model, **options).verdict


@pytest.mark.parametrize("model", MULTI_KEY_MODELS)
@pytest.mark.parametrize(
    ("argument", "answer", "verdict"),
    [
        (BOTH_KEYS, {"a": 1, "b": 2}, "valid"),
        ({"a": None}, {"a": 1}, "valid"),
        ({"a": None, "c": None}, {"a": 1}, "valid"),
        ({"c": None}, None, "valid"),
        (BOTH_KEYS, {"a": 1}, "invalid"),
        (BOTH_KEYS, {}, "invalid"),
        (BOTH_KEYS, None, "invalid"),
        ({"a": None}, {"a": 1, "b": 3}, "invalid"),
        (BOTH_KEYS, [1, 2], "unknown"),
        (BOTH_KEYS, "OK", "unknown"),
        (None, {"a": 1, "b": 2}, "valid"),
        (None, {"a": 2}, "invalid"),
        (None, {"a": 1}, "unknown"),
        (None, None, "unknown"),
        (None, [["r", "a", 9]], "unknown"),
    ],
)
def test_a_read_of_several_keys(model: str, argument: Any, answer: Any, verdict: str) -> None:
    assert judge(model, WRITE_BOTH, ("read", argument, answer)) == verdict


def test_an_omitted_initial_value_counts() -> None:
    model = 'multi-register:{"a": 1, "b": 2}'
    assert judge(model, ("read", BOTH_KEYS, {"a": 1})) == "invalid"
    assert judge(model, ("read", None, {"a": 1})) == "unknown"
    assert judge(model, ("read", None, {"a": 1, "b": 2})) == "valid"


def has_order(calls: list[TimedStep], *, reads_all: bool) -> bool:
    """Return whether a dictionary gives these answers in some order that respects real time."""
    for order in permutations(calls):
        if any(later[1] < call[0] for i, call in enumerate(order) for later in order[i:]):
            continue
        store: dict[str, int] = {}
        for _, _, (f, argument, answer) in order:
            if f == "write":
                store |= argument
                continue
            keys = argument or (store | answer if reads_all else answer)
            if answer != {key: store[key] for key in keys if key in store}:
                break
        else:
            return True
    return False


def generate_calls(rng: Random) -> list[TimedStep]:
    """Return a few overlapping calls. Answers omit the absent keys, and sometimes others."""
    store: dict[str, int] = {}
    calls = []
    for i in range(rng.randint(2, 5)):
        keys = rng.sample("abc", rng.randint(1, 3))
        step: Step = ("write", dict.fromkeys(keys, i), None)
        if i and rng.random() < 0.6:
            answer = {key: store[key] for key in keys if key in store and rng.random() < 0.7}
            step = ("read", rng.choice([dict.fromkeys(keys), None]), answer)
        else:
            store |= step[1]
        calls.append((10 * i, 10 * i + rng.choice([5, 5, 15]), step))
    return calls


def test_omitted_keys_agree_with_a_dictionary(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(80):
        calls = generate_calls(Random(seed))
        expected = "valid"
        if not has_order(calls, reads_all=False):
            expected = "invalid"
        elif not has_order(calls, reads_all=True):
            expected = "unknown"
        assert check(make_history(calls), "multi-register").verdict == expected, calls
        verdicts[expected] += 1
    assert len(verdicts) == 3


@pytest.mark.parametrize("model", MULTI_KEY_MODELS)
def test_only_a_transaction_without_reads_may_return_null(model: str) -> None:
    write = ("txn", [["w", "a", 1]], None)
    assert judge(model, write, ("txn", [["r", "a", None]], [["r", "a", 1]])) == "valid"
    assert judge(model, write, ("txn", [["r", "a", None]], None)) == "unknown"


@pytest.mark.parametrize(
    ("model", "history"),
    [
        ("multi-register", make_sequence(WRITE_BOTH, ("read", None, {"a": 1}))),
        ("leased-lock", make_sequence(("acquire", None, None), ("acquire", None, None))),
        ("leased-lock", make_sequence(*[("acquire", None, {"token": n}) for n in (2, 1)])),
        (
            "register",
            build_history(ok_op(0, 1, 0, "write", 1, key="a"), ok_op(2, 3, 0, "read", None)),
        ),
    ],
)
def test_a_pass_that_rests_on_an_omission_must_be_accepted(model: str, history: History) -> None:
    result = check(history, model, find_linearization=True)
    assert (result.verdict, [gap.code for gap in result.gaps]) == ("unknown", ["check-skipped"])
    assert check(history, model, accept_gaps=["check-skipped"]).verdict == "valid"


def test_an_omission_hides_no_violation() -> None:
    assert judge("fenced-lock", ("acquire", None, None), ("acquire", None, None)) == "invalid"
    history = build_history(ok_op(0, 1, 0, "read", 1, key="a"), ok_op(2, 3, 0, "read", None))
    assert check(history, "register").verdict == "invalid"


def test_one_unknown_token_is_no_gap() -> None:
    assert judge("leased-lock", *[("acquire", None, token) for token in (1, None, 3)]) == "valid"


@pytest.mark.parametrize(
    ("model", "tokens", "verdict", "is_mentioned"),
    [
        ("lock", (90, 35), "valid", True),
        ("lock", (None, None), "valid", False),
        ('lock:{"fencing": true}', (35, 90), "valid", False),
        ('lock:{"fencing": true}', (90, 35), "invalid", False),
    ],
)
def test_a_lock_says_if_it_ignored_tokens(
    model: str, tokens: tuple[Any, Any], verdict: str, is_mentioned: bool
) -> None:
    history = build_history(
        [(0, 0, "invoke", "acquire", None, {"key": 1}), (1, 0, "ok", "acquire", tokens[0])],
        ok_op(2, 3, 0, "release", None, key=1),
        [(4, 1, "invoke", "acquire", None, {"key": 1}), (5, 1, "ok", "acquire", tokens[1])],
    )
    result = check(history, model)
    assert result.verdict == verdict
    assert ("fencing: true" in result.data.get("statement", "")) == is_mentioned


READ_BOTH = [["r", "a", None], ["r", "b", None]]
SEND: Step = ("send", [["send", "k", 7]], [["send", "k", [0, 7]]])
POLL: Step = ("poll", [["poll"]], [["poll", {"k": [[0, 7]]}]])


@pytest.mark.parametrize(
    ("model", "complete", "incomplete"),
    [
        ("long-fork", [("read", READ_BOTH, READ_BOTH[::-1])], [("read", READ_BOTH, READ_BOTH[:1])]),
        (
            "sequential",
            [("read", 1, [1, parts]) for parts in (["b", "a"], [None, "a"], [])],
            [("read", 1, [1, parts]) for parts in (["b", "a"], ["b"])],
        ),
        (
            "jepsen:counter",
            [("add", 0, 0), ("read", None, None)],
            [("add", None, None), ("read", None, None)],
        ),
        (
            "kafka",
            [SEND, ("poll", [["poll"]], []), POLL],
            [SEND, ("send", [["send", "k", 8]], []), POLL],
        ),
        (
            "kafka",
            [("send", SEND[1], SEND[1]), POLL],
            [("send", SEND[1], SEND[1]), ("poll", [["poll"]], [["poll", {"k": [[None, 7]]}]])],
        ),
    ],
)
def test_a_workload_gives_no_verdict_on_an_incomplete_operation(
    model: str, complete: list[Step], incomplete: list[Step]
) -> None:
    assert judge(model, *complete) == "valid"
    assert judge(model, *incomplete) == "unknown"


@pytest.mark.parametrize(("balance", "verdict"), [(10, "valid"), (6, "invalid")])
def test_an_omitted_account_holds_nothing(balance: int, verdict: str) -> None:
    reads = [("read", None, balances) for balances in ({"a": 6, "b": 4}, {"a": balance})]
    assert judge("bank", *reads) == verdict
