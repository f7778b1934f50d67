"""The right verdict for a generated order store scenario.

The injected behavior says whether the store is faulty. A fault must be reported if it is
observable, which means that no correct store could have given the same replies and the same rows.
The oracle decides this by trying every combination of effects that the requests could have had. It
shares no code or formula with `apps/services/properties`.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product
from typing import Any, NamedTuple

from apps.tests.support.generators.order_store import AUDITS, NEVER, WORKLOAD_END, Request, Scenario
from weaklink.checker.interface import CheckResult

VALID = "valid"
_MISSING = "property-items-missing"
_DUPLICATED = "property-items-duplicated"
_INVENTED = "property-items-invented"
_APPLIED = "property-rejected-applied"


class QueryTimes(NamedTuple):
    """When a query began, read the store, and returned."""

    asked: float
    read: float
    returned: float

    @classmethod
    def at(cls, time: float) -> QueryTimes:
        return cls(time, time, time)


def describe_outcome(result: CheckResult) -> str:
    """Return a checker's result in the form that `predict_outcomes` uses."""
    return " ".join([result.verdict, *(finding.code for finding in result.findings)])


def predict_outcomes(scenario: Scenario, queries: Sequence[QueryTimes]) -> set[str]:
    """Return the acceptable outcomes: "valid", or a verdict and a code such as "invalid CODE".

    Args:
        queries: The queries of an `always` property.
    """
    if scenario.mistake == "empty on a misspelled URL":
        return {"unknown property-nothing-compared"}
    if scenario.mistake == "undeclared not-found body":
        return {"unknown property-ambiguous-result"}
    if scenario.mistake:
        return {"unknown property-shape-mismatch"}
    if scenario.behavior == "query breaks":
        return {"unknown property-query-failed"}
    if scenario.behavior == "crawls":
        return {"unknown property-still-converging"}
    if scenario.behavior == "rejects all" and scenario.form not in AUDITS:
        return {"unknown property-nothing-compared"}
    decisive = queries
    if scenario.kind == "eventually":
        has_given_up = scenario.behavior == "stalls"
        decisive = [QueryTimes.at(WORKLOAD_END + 1 if has_given_up else NEVER - 1)]
        queries = [QueryTimes.at(WORKLOAD_END), QueryTimes.at(WORKLOAD_END + 4)]

    violations = {f"invalid {code}" for code in _list_symptoms(scenario)}
    if not all(_is_explained(scenario, query, has_hindsight=False) for query in decisive):
        assert violations, "the oracle cannot explain a correct store"
        return violations
    outcomes = set()
    # A later reply may reveal a fault in a result that was right when it arrived, and that the
    # poller therefore need not have recorded. Either verdict is then acceptable.
    for has_hindsight in (False, True):
        if not all(_is_explained(scenario, q, has_hindsight=has_hindsight) for q in decisive):
            outcomes |= violations
        elif scenario.has_baseline or all(
            _is_possible(scenario, query, [], has_hindsight) for query in decisive
        ):
            outcomes.add(_predict_without_violation(scenario, queries))
        else:
            outcomes.add("unknown property-no-baseline")
    return outcomes


def _predict_without_violation(scenario: Scenario, queries: Sequence[QueryTimes]) -> str:
    if (scenario.behavior, scenario.form) == ("reuses ids", "lookup"):
        return "unknown property-ambiguous-result"
    if scenario.occurs == "at_most_once":
        known = [r.id for r in scenario.requests if r.outcome != "fail" and _is_known(scenario, r)]
        if not any(row.id in known for q in queries for row in scenario.visible_rows(q.read)):
            return "unknown property-nothing-compared"
    return VALID


def _list_symptoms(scenario: Scenario) -> list[str]:
    """Return the codes that describe the injected behavior, as the property sees it."""
    if scenario.behavior in ("correct", "rejects all"):
        return []
    if scenario.form in AUDITS:
        codes = {"empty": "property-not-empty", "not_empty": "property-empty"}
        return [codes.get(scenario.form, "property-wrong-value")]
    if scenario.form == "count":
        return ["property-wrong-count"]
    if scenario.behavior == "reuses ids" and scenario.is_lookup:
        return ["property-wrong-value"]
    if scenario.behavior == "invents" or (
        scenario.behavior == "mangles ids" and scenario.occurs == "at_most_once"
    ):
        symptoms = [_INVENTED]
    elif scenario.behavior == "mangles ids":
        symptoms = [_MISSING, _INVENTED]
    elif scenario.behavior == "applies rejected":
        symptoms = [_INVENTED if scenario.has_server_ids else _APPLIED]
    else:
        symptoms = [_DUPLICATED if scenario.behavior.startswith("duplicates") else _MISSING]
    if scenario.id_pool and symptoms != [_MISSING]:
        # Rows with equal ids are indistinguishable, so any of them may be taken for the surplus.
        symptoms += [_DUPLICATED, _INVENTED if scenario.has_server_ids else _APPLIED]
    return symptoms


def _is_explained(scenario: Scenario, query: QueryTimes, *, has_hindsight: bool) -> bool:
    """Return whether a correct store could have given the query's result.

    Args:
        has_hindsight: Whether to use the ids in replies that arrived after the query returned.
    """
    rows = scenario.visible_rows(query.read)
    if scenario.form in AUDITS:
        return not rows
    if scenario.is_lookup:
        items = {row.id: row.request for row in rows}
        return all(
            request.id in items
            and (scenario.form == "lookup" or items[request.id] == request.number)
            for request in scenario.requests
            if request.outcome == "ok"
        )
    initial = [row.id for row in scenario.rows if not row.request]
    if scenario.has_baseline:
        return _is_possible(scenario, query, initial, has_hindsight)
    return any(  # Any of the initial rows may have been written by a request instead.
        _is_possible(scenario, query, initial[:size], has_hindsight)
        for size in range(len(initial) + 1)
    )


def _is_known(scenario: Scenario, request: Request) -> bool:
    return not scenario.has_server_ids or request.outcome == "ok"


def _is_possible(
    scenario: Scenario, query: QueryTimes, initial: list[Any], has_hindsight: bool
) -> bool:
    """Search for an execution of a correct store that leads from `initial` to the result."""
    result = [row.id for row in scenario.visible_rows(query.read)]
    candidates = [
        request
        for request in scenario.requests
        if request.invoked < query.returned
        and not (request.outcome == "fail" and request.completed < query.asked)
    ]
    named = [
        request
        for request in candidates
        if _is_known(scenario, request)
        and (has_hindsight or not scenario.has_server_ids or request.completed < query.returned)
    ]
    known_ids = {request.id for request in named}
    if scenario.ignore_others:
        result, initial = ([i for i in ids if i in known_ids] for ids in (result, initial))
    received = [request.id for request in scenario.requests if request.outcome == "ok"]
    do_ids_repeat = len(set(received)) < len(received)
    generated_ids = [i for i in set(result) if do_ids_repeat or i not in known_ids]

    def list_effects(request: Request) -> list[Any]:
        """Return the ids that the request may have stored, and None if it may have stored none."""
        ids = [request.id] if request in named or scenario.form == "count" else generated_ids
        is_certain = request.outcome == "ok" and request.completed < query.asked
        return ids if is_certain and scenario.occurs != "at_most_once" else [*ids, None]

    for effects in product(*map(list_effects, candidates)):
        if _can_produce(scenario, initial, [i for i in effects if i is not None], result):
            return True
    return False


def _can_produce(
    scenario: Scenario, initial: list[Any], written: list[Any], result: list[Any]
) -> bool:
    """Return whether a correct store can hold `result` after it wrote the ids `written`."""
    if scenario.form == "count":
        return len(initial) + len(written) == len(result)
    stored = list({*initial, *written}) if scenario.distinct else initial + written
    remaining = list(result)
    for order_id in stored:
        if order_id not in remaining:
            return False
        remaining.remove(order_id)
    redelivered = written if scenario.occurs == "at_least_once" else []
    return all(order_id in redelivered for order_id in remaining)
