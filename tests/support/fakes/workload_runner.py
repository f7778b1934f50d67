"""Run a workload and its final generator against a function that stands for the system."""

from __future__ import annotations

from random import Random
from typing import Any

from tests.support.fakes.generator_runner import Responder, run_generator
from tests.support.options import build_workload
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.workloads import REGISTRY

NODES = ("n1", "n2", "n3")


def run_workload(
    name: str, respond: Responder, seed: int, seconds: int, **options: Any
) -> tuple[CheckResult, History]:
    """Send 100 requests a second from 30 clients, and return the verdict and the history."""
    workload = build_workload(REGISTRY[name], nodes=NODES, rng=Random(seed), **options)
    paced = gen.stagger(10 * MS, workload.generator, Random(seed))
    generator = gen.phases(gen.time_limit(seconds * SECOND, paced), workload.final_generator)
    ops = run_generator(
        gen.clients(generator),
        30,
        latency=lambda rng: rng.randrange(MS, 5 * MS),
        respond=respond,
        seed=seed,
    )
    history = History(ops)
    (checker,) = workload.checkers.values()
    return checker.check(history, UnlimitedBudget()), history
