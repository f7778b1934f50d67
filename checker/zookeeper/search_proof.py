"""Explain why a history without zxids has no legal order: find a few requests, and their cycle.

Removing a write from a history can make it illegal, because a read may then lack its value. A set
of requests is therefore always completed with every write that can affect one of its replies. If
the completed set has no legal order, the whole history has none.

The cycle uses the rules of checker/linearizability/prove/cycle.py, for the data and the existence
of a znode. It differs in that sessions order requests, and real time does not order a read after
anything. A violation that needs counting, such as a wrong version, gets no cycle.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import permutations

from msgspec import Struct

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.zookeeper.existence import find_existence_effect, observe_existence
from weaklink.checker.zookeeper.reply_diff import created_path, zip_sub_op_results
from weaklink.checker.zookeeper.request import READ, ZooKeeperCall
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.session_order import SessionChains, SessionStep, session_key
from weaklink.checker.zookeeper.tree_model import (
    child_path,
    create_flags,
    creates_ephemeral,
    list_sub_ops,
    split_path,
    update_paths,
)
from weaklink.harness.history.formatting import format_value

MAX_CYCLE_REQUESTS = 7  # The search for a cycle takes exponential time.
MAX_SOURCES = 2  # The writes that one arrow may name as the possible origins of a reply.


def find_contradiction(
    requests: Sequence[ZooKeeperCall],
    culprit: ZooKeeperCall,
    has_no_order: Callable[[list[ZooKeeperCall]], bool],
) -> list[ZooKeeperCall]:
    """Return few of `requests`, including `culprit`, that have no legal order by themselves.

    `requests` must have no legal order. `has_no_order` may return False if it cannot decide.
    """
    chains = SessionChains(requests, real_time=False)
    steps = {
        step.request.invoke_line: step
        for chain in chains.chains
        for step in chain
        if not step.is_expiry
    }
    writes = [step for step in steps.values() if not step.is_read_only]
    can_affect = _can_affect_register if chains.registers_only else _can_affect_tree

    def complete(lines: list[int]) -> list[ZooKeeperCall]:
        kept = {culprit.invoke_line, *lines}
        pending = [steps[line] for line in kept if line in steps]
        others = [write for write in writes if write.request.invoke_line not in kept]
        while pending:
            step = pending.pop()
            needed = [write for write in others if can_affect(write, step)]
            kept.update(write.request.invoke_line for write in needed)
            pending += needed
            others = [write for write in others if write.request.invoke_line not in kept]
        return [req for req in requests if req.invoke_line in kept]

    return complete(minimize_subset(sorted(steps), lambda lines: has_no_order(complete(lines))))


def _can_affect_register(write: SessionStep, step: SessionStep) -> bool:
    """Return whether the outcome of `step` may depend on `write` having taken effect."""
    if step.excluded:
        return any(location == step.excluded[0] for location, _ in write.written)
    return step.expected in write.written


def _can_affect_tree(write: SessionStep, step: SessionStep) -> bool:
    """Return whether `write` may change a znode, or a relative of one, that `step` depends on."""
    if write.request.f == "close":
        is_owner = session_key(write.request) == session_key(step.request)
        return is_owner and not step.is_read_only and creates_ephemeral(*step.request.update)
    return any(
        first.startswith(second) or second.startswith(first)
        for first in _list_subtrees(write.request)
        for second in _list_subtrees(step.request)
    )


def _list_subtrees(req: ZooKeeperCall) -> list[str]:
    """Return the paths that a request depends on, each with a final slash."""
    if req.f == "sync":
        return []
    if req.kind == READ:
        return [child_path(req.path or "/", "")]
    paths = []
    for f, args in list_sub_ops(*req.update):
        # The name of a sequential znode depends on its siblings.
        is_sequential = f == "create" and "s" in create_flags(args)
        paths.append(child_path(split_path(args[0])[0] if is_sequential else args[0], ""))
    return paths


# A sentence in parts. A request stands for its letter, which is known only once the cycle is.
_Sentence = tuple[str | ZooKeeperCall, ...]


class _RequestOrder(Struct, frozen=True):
    """One reason why a request must precede another. See `DependencyEdge`.

    Only the edge to a request that saw its effect leaves a request without a reply. Every request
    on a cycle has therefore taken effect.
    """

    source: ZooKeeperCall
    target: ZooKeeperCall
    kind: str
    label: _Sentence
    evidence: tuple[ZooKeeperCall, ...] = ()


class _ReplyFact(Struct, frozen=True):
    """What a reply shows about the data or the existence of one znode.

    Attributes:
        text: What the reader found, such as "found /a".
        sources: All writes in the history that can have caused it.
        is_initial: Whether it also holds before any write.
        conflicts: The suspects after which it does not hold.
    """

    reader: ZooKeeperCall
    text: str
    sources: list[ZooKeeperCall]
    is_initial: bool
    conflicts: list[ZooKeeperCall]


def prove_by_cycle(
    culprit: ZooKeeperCall, suspects: Sequence[ZooKeeperCall], requests: Sequence[ZooKeeperCall]
) -> RequestProof | None:
    """Return a proof by a small cycle of `suspects` that uses `culprit`, or None if none is found.

    `requests` is the whole history. Any of its writes may explain a reply.
    """
    facts = [*_list_data_facts(suspects, requests), *_list_existence_facts(suspects, requests)]
    candidates = [_find_given_order(first, second) for first, second in permutations(suspects, 2)]
    for fact in facts:
        candidates += _infer_orders(fact)
    lines = {req.invoke_line for req in suspects}
    by_ends: dict[tuple[int, int], _RequestOrder] = {}
    for order in sorted(filter(None, candidates), key=lambda order: len(order.evidence)):
        if _collect_requests([order]).keys() <= lines:
            by_ends.setdefault((order.source.invoke_line, order.target.invoke_line), order)

    orders = list(by_ends.values())
    cycles = (cycle for start in suspects for cycle in _iter_cycles(orders, start, []))
    cycles = (cycle for cycle in cycles if culprit.invoke_line in _collect_requests(cycle))
    best = min(cycles, key=lambda cycle: len(_collect_requests(cycle)), default=None)
    if best is None:
        return None
    used = _collect_requests(best)
    del used[culprit.invoke_line]
    proof = RequestProof(culprit, *(used[line] for line in sorted(used)))
    for order in best:
        label = "".join(part if isinstance(part, str) else proof.name(part) for part in order.label)
        proof.add_edge(order.source, order.target, order.kind, label, order.evidence)
    return proof


def _collect_requests(orders: Sequence[_RequestOrder]) -> dict[int, ZooKeeperCall]:
    """Return the requests that some orders use, by the line of their invocation."""
    used = (req for order in orders for req in (order.source, order.target, *order.evidence))
    return {req.invoke_line: req for req in used}


def _iter_cycles(
    orders: Sequence[_RequestOrder], start: ZooKeeperCall, path: list[_RequestOrder]
) -> Iterator[list[_RequestOrder]]:
    """Yield each small simple cycle that begins with `path`, and whose first request is `start`."""
    if len(_collect_requests(path)) > MAX_CYCLE_REQUESTS:
        return
    current = path[-1].target if path else start
    for order in orders:
        if order.source is not current or order.target.invoke_line < start.invoke_line:
            continue
        if order.target is start:
            yield [*path, order]
        elif all(order.target is not earlier.target for earlier in path):
            yield from _iter_cycles(orders, start, [*path, order])


def _find_given_order(first: ZooKeeperCall, second: ZooKeeperCall) -> _RequestOrder | None:
    """Return why `first` must precede `second`, if their sessions or their times show it."""
    if first.is_indeterminate:
        return None
    has_returned = first.return_time < second.call_time
    if session_key(first) == session_key(second):
        numbers = ""
        if first.session is not None and first.seq is not None and second.seq is not None:
            is_earlier = first.seq < second.seq
            numbers = f" (as its requests {first.seq} and {second.seq})"
        elif (
            first.seq is None
            and second.seq is None
            and first.invoke.process == second.invoke.process
        ):
            is_earlier = first.invoke_line < second.invoke_line
        else:
            is_earlier = has_returned
        if is_earlier:
            label = ("One session sent ", first, " before ", second, f"{numbers}.")
            return _RequestOrder(first, second, "process", label)
    if has_returned and second.kind != READ:
        return _RequestOrder(first, second, "rt", (first, " finished before ", second, " began."))
    return None


def _list_data_facts(
    suspects: Sequence[ZooKeeperCall], requests: Sequence[ZooKeeperCall]
) -> Iterator[_ReplyFact]:
    """Yield the value that each suspect found in a register or a znode."""
    chains = SessionChains(requests, real_time=False)
    lines = {req.invoke_line for req in suspects}
    steps = [step for chain in chains.chains for step in chain if step.request.invoke_line in lines]
    for step in steps:
        seen = chains.observed_value(step)
        if seen is None or (seen[1] is None and not chains.registers_only):
            continue
        location, value = seen
        writers = chains.writers.get(seen, ())
        sources = [chains.chains[chain_id][position].request for chain_id, position in writers]
        conflicts = [
            other.request for other in steps if dict(other.written).get(location, value) != value
        ]
        text = f"found {_format_seen_value(step.request)}"
        yield _ReplyFact(step.request, text, sources, value is None, conflicts)


def _format_seen_value(req: ZooKeeperCall) -> str:
    if req.f == "getData":
        return format_value(req.result[0])
    return format_value(req.value[0] if req.f == "cas" and req.is_ok else req.observed_value)


def _list_existence_facts(
    suspects: Sequence[ZooKeeperCall], requests: Sequence[ZooKeeperCall]
) -> Iterator[_ReplyFact]:
    """Yield whether each suspect found each znode that another suspect creates or deletes."""
    paths = {
        created_path(result) or args[0]
        for req in suspects
        if req.f in ("create", "delete", "multi")
        for _, args, result in zip_sub_op_results(*req.update, req.result if req.is_ok else None)
    }
    for path in sorted(paths):
        effects = [(req, find_existence_effect(req, path)) for req in requests]
        creates = [req for req, effect in effects if effect is True]
        deletes = [req for req, effect in effects if effect is False]
        for reader in suspects:
            is_found = observe_existence(reader, path)
            if is_found:
                yield _ReplyFact(reader, f"found {path}", creates, False, deletes)
            elif is_found is False and not _may_have_expired(creates, reader, requests):
                # Without a reply, the name of a sequential znode is unknown.
                conflicts = [
                    req for req in creates if req.is_ok or path in update_paths(*req.update)
                ]
                yield _ReplyFact(reader, f"found no {path}", deletes, True, conflicts)


def _may_have_expired(
    creates: Sequence[ZooKeeperCall], reader: ZooKeeperCall, requests: Sequence[ZooKeeperCall]
) -> bool:
    """Return whether the end of a session can have removed a znode of `creates` before `reader`."""
    owners = {
        req.session for req in creates if req is not reader and creates_ephemeral(*req.update)
    }
    if not any(req.f == "close" and req.session in (None, reader.session) for req in requests):
        owners -= {reader.session} - {None}  # The reply shows that its session was still open.
    return bool(owners)


def _infer_orders(fact: _ReplyFact) -> Iterator[_RequestOrder]:
    """Yield the orders that put a reply after its source, and keep other writes from between."""
    reader = fact.reader
    sources = [source for source in fact.sources if source is not reader]
    in_time = [source for source in sources if not _find_given_order(reader, source)]
    if in_time or fact.is_initial or len(sources) > 1:  # Otherwise its source came too late.
        sources = in_time
    if len(sources) > MAX_SOURCES or not (sources or fact.is_initial):
        return
    conflicts = [other for other in fact.conflicts if other is not reader and other not in sources]
    found = (reader, f" {fact.text}")

    if len(sources) == 1 and not fact.is_initial:
        (source,) = sources
        origin = (*found, ", which only ", source, " can have written")
        yield _RequestOrder(source, reader, "wr", (*origin, "."))
        for other in conflicts:
            if order := _find_given_order(other, reader):
                label = (*order.label, " ", *origin, ", so ", source, " came last.")
                yield _RequestOrder(other, source, "ww", label, (reader,))

    for other in conflicts:
        premises = [_find_given_order(source, other) for source in sources]
        if not all(premises):
            continue
        label = tuple(part for order in premises if order for part in (*order.label, " "))
        label += found
        if sources:
            names = (sources[0],) if len(sources) == 1 else (sources[0], " or ", sources[1])
            start = "the initial state or " if fact.is_initial else ""
            label += (f", which only {start}", *names, " can explain")
        label += (". ", other, " changes that, so ", other, " had not yet taken effect.")
        yield _RequestOrder(reader, other, "rw", label, tuple(sources))
