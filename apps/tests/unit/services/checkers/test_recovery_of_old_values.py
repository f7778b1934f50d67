"""New values must not hide that the values from before a fault have become unusable."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, fault_op
from weaklink.apps.services.checkers.availability import ApplicationAvailabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget

KILL_MS = 3000
RESTART_MS = 4000
# Maps the time of a `show`, and the creation time of its order, to an error or to None.
Responder = Callable[[int, int], Any]


def check_shop(respond: Responder, seed: int, *, end_ms: int = 15_000, cancel: str = "") -> str:
    """Return the verdict for a shop that is killed once.

    `cancel` is "some" to cancel random orders, or "old" to cancel all orders just before the kill.
    """
    rng = Random(seed)
    created = dict[int, int]()
    cancelled = set[int]()
    rows: list[Any] = [
        fault_op(KILL_MS, "kill", fault="kill", state="installed", targets=["n1"]),
        fault_op(RESTART_MS - 1, "start", fault="kill", state="healed"),
    ]

    def send(at: int, f: str, value: Any, error: Any = None) -> None:
        is_declared = error in ("absent", "refused")
        fields = {
            "error": error,
            "served": is_declared or error == "status-404",
            "declared": is_declared,
        }
        result = ("fail", f, value, fields) if error else ("ok", f, value)
        rows.append([(at, len(rows), "invoke", f, value), (at + 5, len(rows), *result)])

    for at in (*range(0, KILL_MS - 20, 20), *range(RESTART_MS, end_ms, 20)):
        order = rng.choice(list(created) or [0])
        if not created or rng.random() < 0.6:
            created[len(rows)] = at
            send(at, "order", {"id": len(rows), "item": rng.randint(1, 5)})
        elif cancel == "some" and rng.random() < 0.3:
            cancelled.add(order)
            send(at, "cancel", {"order_id": order})
        else:
            error = "status-404" if order in cancelled else respond(at, created[order])
            send(at, "show", {"order_id": order}, error)
        if cancel == "old" and at == KILL_MS - 40:
            for order in created:
                cancelled.add(order)
                send(at + 10, "cancel", {"order_id": order})
    checker = ApplicationAvailabilityChecker()
    return checker.check(build_history(*rows), UnlimitedBudget()).verdict.value


def fail_old_orders(error: Any, until_ms: int = 10**9) -> Responder:
    return lambda at, created: error if created < KILL_MS < at < until_ms else None


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize(
    ("error", "options", "verdict"),
    [
        ("status-500", {}, "invalid"),
        ("status-500", {"end_ms": 8000}, "unknown"),
        ("status-404", {}, "unknown"),
        ("status-401", {}, "valid"),  # The checker of operation errors reports these.
        ("absent", {}, "valid"),
        ("refused", {}, "valid"),
        (None, {"cancel": "some"}, "valid"),
        (None, {"cancel": "old"}, "unknown"),
    ],
)
def test_failures_of_old_values(error: Any, options: Any, verdict: str, seed: int) -> None:
    assert check_shop(fail_old_orders(error), seed, **options) == verdict


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_warm_up_expiry_and_random_failures_pass(seed: int) -> None:
    assert check_shop(fail_old_orders("status-503", until_ms=7000), seed) == "valid"
    rng = Random(seed)
    assert check_shop(lambda *_: "status-500" if rng.random() < 0.1 else None, seed) == "valid"
    for ttl_ms in (1000, 3000):

        def expire(at: int, created: int, ttl_ms: int = ttl_ms) -> Any:
            return "status-404" if at - created > ttl_ms else None

        assert check_shop(expire, seed) == "valid"
