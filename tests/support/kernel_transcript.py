"""Run the core's kernels on random histories, and record results that compiling must not change."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any

from tests.support.generators.registers import STALE_READ, Shape, generate_register_history
from tests.support.history_files import GENERATORS, describe_loaded, load_text
from tests.support.oracles import isolation_levels
from tests.support.oracles.linearizability import SmallHistoryGenerator
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.linearizability.decide.monitors import register
from weaklink.checker.linearizability.decide.search.common import run_to_completion
from weaklink.checker.linearizability.decide.search.native.depth_first import (
    NativeDepthFirstSearch,
    has_enough_slots,
)
from weaklink.checker.linearizability.decide.search.native.frontier import (
    UNLIMITED,
    NativeFrontierSearch,
)
from weaklink.checker.linearizability.decide.search.native.frontier_kernel import (
    MERGE,
    REUSE,
    TRUNCATE,
)
from weaklink.checker.linearizability.decide.search.native.tables import (
    SearchTables,
    tabulate_steps,
)
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.models.base import Model
from weaklink.checker.models.kv import KvAppendModel
from weaklink.checker.models.register import CasRegisterModel
from weaklink.checker.transactions.isolation_levels import LEVELS
from weaklink.checker.transactions.solver import check_level
from weaklink.harness.history.history import History

WORK_LIMIT = 300  # for each frontier search


def record_transcript(seeds: list[int]) -> list[str]:
    """Return one line for each result."""
    return [f"seed {seed}: {result!r}" for seed in seeds for result in _run_kernels(seed)]


def _run_kernels(seed: int) -> Iterator[Any]:
    rng = Random(seed)
    for values in (None, rng.choice((3, 30))):
        # With 60 clients, bit 63 is in use. With 90, a mask has two words.
        clients = (3, 8, 60, 90)[seed % 4] if values else rng.choice((3, 8))
        is_stale = clients < 10 and rng.random() < 0.4
        shape = Shape(
            120,
            clients,
            cas=True,
            values=values,
            unknown=0.0 if is_stale else rng.choice((0.0, 0.1)),
            bad=STALE_READ if is_stale else None,
            quiet=is_stale,
            keys=1 if values else 2,
            seed=seed,
        )
        yield from _check_keys(CasRegisterModel(), generate_register_history(shape).to_history())
    strings = SmallHistoryGenerator(rng, KvAppendModel(), "kv-append").generate()
    yield from _check_keys(KvAppendModel(), strings)
    reads_from = isolation_levels.to_reads_from(isolation_levels.generate_txns(seed, 12))
    for level in LEVELS:
        result = check_level(reads_from, level, UnlimitedBudget())
        yield level.name, result.verdict, result.order, result.proof
    for format, generate in GENERATORS.items():
        yield format, ascii(describe_loaded(load_text(generate(rng), format, is_columnar=True)))


def _check_keys(model: Model, history: History) -> Iterator[Any]:
    for ops in encode_history(history, model, "key").ops_by_key:
        yield "encoded", ops.columns, list(ops.classes)
        if register.is_applicable(model, ops):
            yield "monitor", run_to_completion(register.find_first_violation(model, ops))
        if steps := tabulate_steps(model, ops):
            yield "tables", [column.tolist() for column in steps.tables[:-1]]
            yield from _search(steps.tables)


def _search(tables: SearchTables) -> Iterator[Any]:
    if has_enough_slots(tables):
        depth_first = NativeDepthFirstSearch(tables)
        yield "depth-first", depth_first.run_slice(), depth_first.step, depth_first.explored
    search = NativeFrontierSearch(tables)
    search.limit_surplus(1)
    middle = search.step_count // 2
    for start, max_rows, mode in ((0, 2, TRUNCATE), (middle, 1, MERGE), (middle, 4, REUSE)):
        search.restore(search.window_start(start))
        status = search.run_slice(WORK_LIMIT, search.step_count, max_rows, mode, UNLIMITED, 4)
        frontiers = [
            checkpoint.rows.tolist() for checkpoint in (*search.checkpoints(), search.checkpoint())
        ]
        yield "frontier", status, search.step, search.is_lossy, frontiers
