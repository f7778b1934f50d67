"""Search for a legal order of all requests, for histories whose replies have no zxids.

This is Wing and Gong's algorithm with memoization. A configuration consists of the position in each
chain (see `session_order`) and the state of the store. A step is enabled if all its dependencies
are in the order, and only indeterminate steps precede it in its chain. Taking it drops those steps
permanently. Two rules prune the search:

- *Eager observers.* If a read or a rejected update is at the very front of its chain and is legal
  now, it is taken immediately. In any order that extends the current one, it can be moved to this
  point: it changes nothing, no step was dropped for it, and its dependencies are satisfied.
- *Unreachable values.* If the only write of a value has been taken or dropped, and the value is not
  in the store, no remaining read can ever see it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.base.violation import Violation, result_from_violations
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.linearizability.decide.search.common import CONFIGS_PER_SLICE
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.zookeeper.request import (
    ZooKeeperCall,
    format_request_origin,
    prepare_for_plot,
)
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.search_proof import find_contradiction, prove_by_cycle
from weaklink.checker.zookeeper.session_order import SessionChains, SessionStep, StoreSnapshot
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex
from weaklink.harness.base.durations import format_duration
from weaklink.harness.history import formatting

MAX_CONFIGS = 2_000_000  # About 1 GB of memory.
MAX_MINIMIZATION_CONFIGS = 20_000  # For each attempt to leave requests out of a counterexample.
MAX_SHOWN_REQUESTS = 12


OrderConfig = tuple[tuple[int, ...], StoreSnapshot]  # The position in each chain, and the state.


def check_by_search(
    index: ZooKeeperHistoryIndex,
    budget: CheckBudget,
    max_configs: int = MAX_CONFIGS,
    *,
    real_time: bool = True,
) -> CheckResult:
    """Search for a legal order of all requests.

    The order must respect the order of each session, which is sequential consistency (Lamport
    1979). With `real_time`, an update or sync must also follow everything that returned before it
    was invoked, which is ZooKeeper's guarantee. The anomaly then shows a contradiction within the
    shortest prefix of the history that has no legal order.

    Neither model is compositional, so all znodes or registers are checked as one object. The
    verdict is unknown after `max_configs` configurations.
    """
    if foreign := ", ".join(index.foreign_ops):
        message = f"the history has operations that are not ZooKeeper requests: {foreign}"
        return CheckResult.unknown(FindingCode.MALFORMED_HISTORY.finding(message))
    data = {"operations": len(index.requests), "algorithm": "search"}
    try:
        stuck = _search_order(
            SessionChains(index.requests, real_time=real_time), budget, max_configs
        )
        if not stuck:
            return CheckResult(Verdict.VALID, None, data)
        culprit = stuck[0]
        prefix = index.requests
        if real_time:
            culprit, prefix = _find_first_violation(index.requests, culprit, budget)
    except MalformedHistoryError as error:
        return CheckResult.unknown(error.finding())
    except _OrderSearchLimitError as exc:
        message = f"{exc.limit}: no order of the requests was found or ruled out"
        return CheckResult.unknown(replace(exc.limit, message=message), data)

    explanation = (
        f"{_format_outcome(culprit)}; no order of the requests explains this reply while "
        "preserving each session's order"
    )
    if not real_time:  # Only the verdict and its reason are reported for this model.
        violation = Violation(FindingCode.NO_VALID_ORDER.rule, explanation, culprit)
        return result_from_violations(None, [prepare_for_plot(violation)], data)

    explanation += " and the real-time order of updates"
    # A write that was still pending in the prefix, but then failed, explains nothing.
    shown = {req.invoke_line: req for req in _minimize_prefix(prefix, culprit, budget)}
    needed = [
        req
        for req in index.requests
        if req.invoke_line in shown
        and not (req.is_failed and shown[req.invoke_line].is_indeterminate)
    ]
    omitted_count = 0
    proof = prove_by_cycle(culprit, needed[-MAX_SHOWN_REQUESTS:], index.requests)
    if proof is None:
        proof = RequestProof(culprit, *needed[-MAX_SHOWN_REQUESTS:])
        omitted_count = sum(not proof.has_call(req) for req in needed)
        proof.notes.append(
            "An order must keep each session's requests in sequence, and put each write or sync "
            "after all requests that finished before it began. The checker tried every such order "
            f"of the requests involved. In each, the reply to {proof.name(culprit)} or to another "
            "of them differs from what the writes before it had left."
        )
        proof.notes.append("No other write in the history can explain these replies.")
    violation = prepare_for_plot(proof.build(FindingCode.NO_VALID_ORDER.rule, explanation))
    result = result_from_violations(index.history, [violation], data)
    (anomaly,) = result.anomalies
    anomaly = replace(anomaly, proof=replace(anomaly.proof, omitted_op_count=omitted_count))
    return replace(result, message=anomaly.message, anomalies=(anomaly,))


def _minimize_prefix(
    prefix: Sequence[ZooKeeperCall], culprit: ZooKeeperCall, budget: CheckBudget
) -> list[ZooKeeperCall]:
    """Return few requests of an illegal `prefix` that are illegal by themselves."""

    def has_no_order(requests: list[ZooKeeperCall]) -> bool:
        if budget.exceeded_limit():
            return False
        chains = SessionChains(requests, real_time=True)
        try:
            return bool(_search_order(chains, budget, MAX_MINIMIZATION_CONFIGS))
        except _OrderSearchLimitError:
            return False

    return find_contradiction(prefix, culprit, has_no_order)


class _OrderSearchLimitError(Exception):
    """The search reached a limit."""

    def __init__(self, limit: Finding) -> None:
        super().__init__(limit)
        self.limit = limit


def _search_order(
    chains: SessionChains, budget: CheckBudget, max_configs: int = MAX_CONFIGS
) -> list[ZooKeeperCall]:
    """Search for an order of the requests that explains all replies.

    It must include every request with a definite outcome, and may include indeterminate ones.

    Returns:
        An empty list if an order exists. Otherwise, the requests that could not be placed next at
            the furthest point of the search, sorted by return time.
    """
    furthest = (0,) * len(chains.chains)
    if not chains.next_required(furthest):
        return []
    visited: set[OrderConfig] = {(furthest, chains.initial)}
    stack = [_iter_successors(chains, furthest, chains.initial)]
    while stack:
        config = next(stack[-1], None)
        if config is None:
            stack.pop()
        elif config not in visited:
            if len(visited) % CONFIGS_PER_SLICE == 0 and (limit := budget.exceeded_limit()):
                raise _OrderSearchLimitError(limit)
            if len(visited) >= max_configs:
                message = f"limit of {max_configs:,} configurations"
                raise _OrderSearchLimitError(
                    FindingCode.SEARCH_LIMIT.finding(message, limit=max_configs)
                )
            fronts, state = config
            if not chains.next_required(fronts):
                return []
            visited.add(config)
            if sum(fronts) > sum(furthest):
                furthest = fronts
            stack.append(_iter_successors(chains, fronts, state))
    return sorted(
        (step.request for step in chains.next_required(furthest)),
        key=lambda req: (req.return_time, req.invoke_line),
    )


def _iter_successors(
    chains: SessionChains, fronts: tuple[int, ...], state: StoreSnapshot
) -> Iterator[OrderConfig]:
    """Yield each search state that results from adding one request to the order.

    The search builds a total order of the requests of all sessions, which are listed in `chains`. A
    search state is `(fronts, state)`. `fronts` counts the requests already placed or skipped in
    each session, and `state` is the contents of the store.

    Requests with a definite outcome are tried first. Ties go to the request that was invoked first.
    """
    if any(
        _is_value_unreachable(chains, step, fronts, state) for step in chains.next_required(fronts)
    ):
        return
    moves: list[tuple[SessionStep, OrderConfig]] = []
    for chain_id, chain in enumerate(chains.chains):
        for i in range(fronts[chain_id], len(chain)):
            step = chain[i]
            is_enabled = all(fronts[other] >= count for other, count in step.dependencies)
            if is_enabled and (next_state := chains.apply_step(state, step)) is not None:
                successor = (*fronts[:chain_id], i + 1, *fronts[chain_id + 1 :]), next_state
                if i == fronts[chain_id] and step.is_required and step.is_read_only:
                    yield successor
                    return
                moves.append((step, successor))
            if step.is_required:
                break
    moves.sort(key=lambda move: (not move[0].is_required, move[0].request.call_time))
    yield from (successor for _, successor in moves)


def _is_value_unreachable(
    chains: SessionChains, step: SessionStep, fronts: tuple[int, ...], state: StoreSnapshot
) -> bool:
    """Return whether the value that a request read can no longer appear in the store.

    That is so if `state` lacks the value, and the search has already passed its only write.
    `fronts` has the search's position in each session.
    """
    seen = chains.observed_value(step)
    if seen is None or seen[1] is None or len(writers := chains.writers.get(seen, ())) > 1:
        return False
    return all(fronts[chain_id] > i for chain_id, i in writers) and not chains.has_value(
        state, seen
    )


def _find_first_violation(
    requests: list[ZooKeeperCall], stuck: ZooKeeperCall, budget: CheckBudget
) -> tuple[ZooKeeperCall, list[ZooKeeperCall]]:
    """Find the request to blame for a history that has no legal order.

    The culprit is the request whose return ends the shortest prefix that has no legal order. A
    binary search finds that prefix. This works because every prefix of a legal history is legal:
    everything that has returned by a given time precedes every update that is invoked later.

    Args:
        requests: All requests of the history.
        stuck: A request that the search of the whole history could not place.
        budget: The limit on the search. If it runs out, the culprit is `stuck`.

    Returns:
        The culprit, and the requests of the prefix.
    """
    returned = sorted((req for req in requests if not req.is_indeterminate), key=_return_order)

    def has_no_order(last: ZooKeeperCall) -> bool:
        chains = SessionChains(_truncate_requests(requests, last), real_time=True)
        return bool(_search_order(chains, budget))

    try:
        culprit = returned[bisect_left(returned, True, hi=len(returned) - 1, key=has_no_order)]
    except _OrderSearchLimitError:
        return stuck, requests
    return culprit, _truncate_requests(requests, culprit)


def _return_order(req: ZooKeeperCall) -> tuple[int, int]:
    return req.return_time, req.completion_line


def _truncate_requests(
    requests: Sequence[ZooKeeperCall], last: ZooKeeperCall
) -> list[ZooKeeperCall]:
    """Return the requests as of the return of `last`. Pending ones become indeterminate."""
    return [
        req
        if _return_order(req) <= _return_order(last)
        else replace(req, completion=None, completion_line=-1, return_time=FOREVER)
        for req in requests
        if req.call_time <= last.return_time
    ]


def _format_outcome(req: ZooKeeperCall) -> str:
    """Describe a request, its result (omitting znode metadata), and when it returned."""
    outcome = formatting.describe_call(req).outcome if req.f == "read" else "was acknowledged"
    if req.is_failed:
        outcome = f"was rejected with {req.code}"
    elif req.f == "exists":
        outcome = "found no znode" if req.result is None else "found the znode"
    elif req.f in ("getData", "getChildren"):
        outcome = f"returned {formatting.format_value(req.result[0])}"
    return f"{format_request_origin(req)} {outcome} at {format_duration(req.return_time)}"
