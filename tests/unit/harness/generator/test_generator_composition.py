"""Property-based tests for random compositions of generators."""

from __future__ import annotations

from itertools import pairwise
from random import Random

import pytest
from hypothesis import given, strategies as st
from msgspec import Struct

from tests.support.fakes.generator_runner import get_invocations, respond_randomly, run_generator
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.op import INFO, INVOKE, NEMESIS, Op, invoke

seeds = st.integers(0, 999)
durations = st.integers(0, 40).map(lambda n: n * MS)


def leaf_generators() -> st.SearchStrategy[gen.GeneratorLike]:
    ops = st.sampled_from(["read", "write", "cas"]).map(invoke)
    return st.one_of(
        ops,
        st.lists(ops, max_size=4),
        st.builds(gen.repeat, ops, st.integers(0, 5)),
        st.builds(lambda op: gen.limit(4, lambda ctx: op), ops),
        durations.map(gen.sleep),
        durations.map(gen.until),
    )


def combinators(
    inner: st.SearchStrategy[gen.GeneratorLike],
) -> st.SearchStrategy[gen.GeneratorLike]:
    inner_lists = st.lists(inner, min_size=1, max_size=3)
    return st.one_of(
        st.builds(gen.time_limit, durations, inner),
        st.builds(gen.delay, durations, inner),
        st.builds(lambda t, g, s: gen.stagger(t, g, Random(s)), durations, inner, seeds),
        st.builds(lambda gs, s: gen.mix(gs, Random(s)), inner_lists, seeds),
        inner_lists.map(lambda gs: gen.any(*gs)),
        inner_lists.map(lambda gs: gen.phases(*gs)),
        inner_lists.map(lambda gs: gen.concat(*gs)),
        inner_lists.map(lambda gs: gen.flip_flop(*gs)),
        st.builds(lambda n, a, b: gen.reserve(n, a, b), st.integers(1, 3), inner, inner),
        inner.map(gen.clients),
        inner.map(gen.nemesis),
        inner.map(gen.each_thread),
        inner.map(gen.synchronize),
        inner.map(gen.until_ok),
        st.builds(gen.cycle, inner, st.integers(0, 3)),
        st.builds(gen.limit, st.integers(0, 9), inner),
        st.builds(gen.process_limit, st.integers(1, 9), inner),
        st.builds(
            lambda n, g: gen.concurrent(n, range(4), lambda key: g), st.integers(1, 3), inner
        ),
        st.builds(lambda g: gen.sequential("xy", lambda key: g), inner),
        st.builds(lambda a, b: gen.cycle_times(5 * MS, a, 3 * MS, b), inner, inner),
        inner.map(lambda g: gen.filter(lambda op: op.f != "cas", g)),
    )


class AlwaysPolled(Struct, frozen=True):
    """A wrapper that makes every wait indefinite, so that it is polled at each event."""

    inner: gen.Generator

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        return gen.Pending(result.at) if isinstance(result, gen.Pending) else result, AlwaysPolled(
            inner
        )

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        return AlwaysPolled(self.inner.update(ctx, event))


composed_generators = st.recursive(leaf_generators(), combinators, max_leaves=6)


def run(source: gen.GeneratorLike, concurrency: int, seed: int) -> list[Op]:
    return run_generator(
        gen.limit(400, gen.validate(source)),
        concurrency,
        latency=lambda rng: rng.choice((1, MS, 7 * MS)),
        respond=respond_randomly,
        seed=seed,
    )


@pytest.mark.slow
@given(composed_generators, st.integers(1, 4), seeds)
def test_every_composition_produces_a_well_formed_history(source, concurrency, seed):
    """`gen.validate` checks each op. This checks indices, times and pairing."""
    history = run(source, concurrency, seed)
    assert [op.index for op in history] == list(range(len(history)))
    assert all(a.time <= b.time for a, b in pairwise(history))
    pending: dict[object, Op] = {}
    retired: set[object] = set()
    for op in history:
        if op.process in pending:
            invocation = pending.pop(op.process)
            assert (invocation.f, invocation.key) == (op.f, op.key) and op.type != INVOKE
            if op.type == INFO and op.process != NEMESIS:
                retired.add(op.process)
            continue
        assert op.type == (INFO if op.process == NEMESIS else INVOKE)
        assert op.process not in retired
        pending[op.process] = op
        assert len([p for p in pending if p != NEMESIS]) <= concurrency
    assert not pending


@given(composed_generators, durations, st.integers(1, 4), seeds)
def test_time_limit_bounds_every_composition(source, limit, concurrency, seed):
    history = run(gen.time_limit(limit, source), concurrency, seed)
    assert all(op.time < limit for op in get_invocations(history))


@given(composed_generators, composed_generators, st.integers(1, 4), seeds)
def test_phases_never_overlap(first, second, concurrency, seed):
    marked = gen.map(lambda op: Op(op.index, op.time, op.process, op.type, "second"), second)
    history = run(gen.phases(gen.time_limit(SECOND, first), marked), concurrency, seed)
    second_indices = [op.index for op in history if op.f == "second"]
    if second_indices:
        assert all(op.f == "second" for op in history[second_indices[0] :])


@pytest.mark.slow
@given(composed_generators, st.integers(1, 4), seeds)
def test_running_a_composition_twice_gives_the_same_history(source, concurrency, seed):
    """Generators are immutable, so running one does not consume it."""
    source = gen.limit(400, source)
    first = run_generator(source, concurrency, respond=respond_randomly, seed=seed)
    assert first == run_generator(source, concurrency, respond=respond_randomly, seed=seed)


@given(composed_generators, st.integers(1, 4), seeds)
def test_skipping_polls_during_definite_waits_changes_nothing(source, concurrency, seed):
    generator = gen.to_generator(gen.limit(400, source))
    optimized = run_generator(generator, concurrency, respond=respond_randomly, seed=seed)
    assert optimized == run_generator(
        AlwaysPolled(generator), concurrency, respond=respond_randomly, seed=seed
    )
