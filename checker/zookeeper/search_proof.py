"""Explain why a history without zxids has no legal order: find a few requests, and their cycle.

Removing a write from a history can make it illegal, because a read may then lack its value. A set
of requests is therefore always completed with every write that can affect one of its replies. If
the completed set has no legal order, the whole history has none.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import permutations

from msgspec import Struct

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.zookeeper.request import READ, ZooKeeperCall
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.session_order import SessionChains, SessionStep, session_key
from weaklink.checker.zookeeper.tree_model import (
    child_path,
    create_flags,
    creates_ephemeral,
    list_sub_ops,
    split_path,
)

MAX_CYCLE_REQUESTS = 7  # The search for a cycle takes factorial time.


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


class _RequestOrder(Struct, frozen=True):
    """One reason why a request must precede another. See `DependencyEdge`."""

    source: ZooKeeperCall
    target: ZooKeeperCall
    kind: str
    label: str
    evidence: tuple[ZooKeeperCall, ...] = ()


def add_cycle(proof: RequestProof, requests: Sequence[ZooKeeperCall]) -> None:
    """Add a cycle that needs all of `requests` to their proof, if there is one."""
    if len(requests) > MAX_CYCLE_REQUESTS:
        return
    chains = SessionChains(requests, real_time=False)
    steps = [step for chain in chains.chains for step in chain if not step.is_expiry]
    direct = {}
    for first, second in permutations(steps, 2):
        if order := _find_direct_order(proof, chains, first, second):
            direct[first.request.invoke_line, second.request.invoke_line] = order
    orders = [*direct.values(), *_infer_orders(proof, chains, steps, direct)]

    for start in requests:
        for cycle in _iter_cycles(orders, start, []):
            used = {req.invoke_line for order in cycle for req in (order.source, *order.evidence)}
            if len(used) == len(requests):
                for order in cycle:
                    proof.add_edge(
                        order.source, order.target, order.kind, order.label, order.evidence
                    )
                return


def _iter_cycles(
    orders: Sequence[_RequestOrder], start: ZooKeeperCall, path: list[_RequestOrder]
) -> Iterator[list[_RequestOrder]]:
    """Yield each simple cycle through `start` that begins with `path`."""
    current = path[-1].target if path else start
    for order in orders:
        if order.source is not current:
            continue
        if order.target is start:
            yield [*path, order]
        elif all(order.target is not earlier.target for earlier in path):
            yield from _iter_cycles(orders, start, [*path, order])


def _find_direct_order(
    proof: RequestProof, chains: SessionChains, first: SessionStep, second: SessionStep
) -> _RequestOrder | None:
    """Return why `first` must precede `second`, if the two requests alone show it."""
    source = first.request
    target = second.request
    if _find_only_writer(chains, second) is first:
        label = f"{proof.name(target)} found the value that {proof.name(source)} wrote."
        return _RequestOrder(source, target, "wr", label)
    if not first.is_required or not second.is_required:
        return None
    has_returned = source.return_time < target.call_time
    if session_key(source) == session_key(target):
        if source.session is not None and source.seq is not None and target.seq is not None:
            is_earlier = source.seq < target.seq
        elif source.invoke.process == target.invoke.process:
            is_earlier = source.invoke_line < target.invoke_line
        else:
            is_earlier = has_returned
        if is_earlier:
            label = proof.format_session_order(source, target)
            return _RequestOrder(source, target, "process", label)
    if has_returned and target.kind != READ:
        label = f"{proof.name(source)} finished before {proof.name(target)} began."
        return _RequestOrder(source, target, "rt", label)
    return None


def _find_only_writer(chains: SessionChains, reader: SessionStep) -> SessionStep | None:
    """Return the only request that can have written the value that `reader` found, if any."""
    seen = chains.observed_value(reader)
    if seen is None or seen[1] is None or len(chains.writers.get(seen, ())) != 1:
        return None
    ((chain_id, position),) = chains.writers[seen]
    return chains.chains[chain_id][position]


def _infer_orders(
    proof: RequestProof,
    chains: SessionChains,
    steps: Sequence[SessionStep],
    direct: dict[tuple[int, int], _RequestOrder],
) -> Iterator[_RequestOrder]:
    """Yield the orders that keep another write from coming between a read and its value's write."""
    for reader, other in permutations(steps, 2):
        seen = chains.observed_value(reader)
        if seen is None or not other.request.is_ok or seen[0] not in dict(other.written):
            continue
        read = reader.request
        overwrite = other.request
        writer = _find_only_writer(chains, reader)
        if chains.registers_only and seen[1] is None and seen not in chains.writers:
            label = (
                f"{proof.name(read)} still found nothing, so {proof.name(overwrite)} had not "
                "taken effect."
            )
            yield _RequestOrder(read, overwrite, "rw", label)
        elif writer is not None and writer is not other and writer is not reader:
            write = writer.request
            found = f"{proof.name(read)} found the value of {proof.name(write)}"
            if order := direct.get((write.invoke_line, overwrite.invoke_line)):
                label = f"{order.label} {found}, which {proof.name(overwrite)} replaces."
                yield _RequestOrder(read, overwrite, "rw", label, (write,))
            if order := direct.get((overwrite.invoke_line, read.invoke_line)):
                label = f"{order.label} {found}, so {proof.name(write)} came last."
                yield _RequestOrder(overwrite, write, "ww", label, (read,))
