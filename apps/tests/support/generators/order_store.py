"""Generate scenarios in which an order store, correct or faulty, is checked with one property.

A scenario scripts the reply to each request and the lifetime of each row. Times are seconds since
the workload began. The module uses only the standard library, because simulated servers import it.
`apps/tests/support/oracles/order_store.py` gives the right verdict.
"""

from __future__ import annotations

import json
import random
from dataclasses import dataclass, field, replace
from typing import Any

WORKLOAD_END = 2
WITHIN = 2
SETTLE = 4
LATE = WORKLOAD_END + 2.2  # After the first poll, but within the settling period.
NEVER = 10_000

# Each behavior, with its weight.
BEHAVIORS = {
    "correct": 12,
    "slow": 6,  # Orders appear one by one, for longer than `within` in total.
    "stalls": 3,  # An order appears only after `within` has passed without progress.
    "crawls": 1,  # A backlog shrinks steadily, for longer than 20 times `within`.
    "loses": 6,
    "loses later": 4,
    "duplicates": 6,
    "duplicates later": 6,
    "duplicates briefly": 3,
    "reuses ids": 6,  # An order overwrites an earlier one.
    "mangles ids": 4,  # The stored id differs from the acknowledged one, if only as text.
    "applies rejected": 6,
    "invents": 6,
    "rejects all": 1,
    "query breaks": 2,  # Queries fail from shortly after the first one.
}
QUERIES_BREAK_AT = 0.7  # In seconds.
ID_TYPES = ("integer", "large integer", "float", "uuid", "hex", "numeric string")
SHAPES = ("scalars", "rows", "objects", "wrapped", "text")
# Audits query the store's own list of discrepancies. These are their `expect` values.
AUDITS: dict[str, Any] = {
    "empty": "empty",
    "not_empty": "not_empty",
    "number": 100,
    "minimum": {"min": 0},
    "maximum": {"min": -5, "max": 0},
    "word": "consistent",
    "boolean": True,
    "list": [1, 2],
    "mapping": {"equals": {"pending": 0}},
}
FORMS = {"contains_each": 22, "count": 4, "lookup": 3, "lookup field": 3} | dict.fromkeys(AUDITS, 1)
LIST_FORMS = ("contains_each", "empty", "not_empty", "list")


@dataclass
class Request:
    """A request to create an order. The client sends its number as the order's `item`."""

    number: int  # From 1.
    id: Any
    outcome: str  # ok, fail or info.
    has_effect: bool
    invoked: float
    committed: float
    completed: float


@dataclass
class Row:
    """A row that queries return from `since` until `until`."""

    id: Any
    request: int = 0  # The number of the request that caused it, or 0 for initial data.
    since: float = -1
    until: float = NEVER


@dataclass
class Scenario:
    """A store, a workload and a property."""

    behavior: str
    form: str
    kind: str  # always or eventually.
    id_type: str
    shape: str
    has_server_ids: bool
    id_pool: int  # The number of different ids if they repeat, and otherwise 0.
    has_float_results: bool  # Whether the store returns 5 as 5.0.
    occurs: str = "exactly_once"
    distinct: bool = False
    ignore_others: bool = False
    has_baseline: bool = True  # Whether the store answers queries before the workload.
    mistake: str = ""  # What is wrong with the plan.
    requests: list[Request] = field(default_factory=list)
    rows: list[Row] = field(default_factory=list)
    discrepancies: list[Row] = field(default_factory=list)  # What an audit finds.

    @property
    def is_lookup(self) -> bool:
        return self.form.startswith("lookup")

    @property
    def queried_rows(self) -> list[Row]:
        return self.discrepancies if self.form in AUDITS else self.rows

    def visible_rows(self, time: float) -> list[Row]:
        return [row for row in self.queried_rows if row.since <= time < row.until]

    def is_query_failing(self, time: float) -> bool:
        if time < 0:
            return not self.has_baseline
        return self.behavior == "query breaks" and time > QUERIES_BREAK_AT

    def make_id(self, number: int) -> Any:
        return {
            "integer": number,
            "large integer": 2**60 + 2 * number,  # As floats, these are all equal.
            "float": number + 0.1,
            "uuid": f"00000000-0000-4000-8000-{number:012}",
            "hex": f"{number}e65",
            "numeric string": f"{number}.50",
        }[self.id_type]


def draw_scenario(rng: random.Random, *, is_sequential: bool = False) -> Scenario:
    """Draw a scenario. If `is_sequential`, its requests do not overlap."""
    behavior = rng.choices(list(BEHAVIORS), list(BEHAVIORS.values()))[0]
    form = rng.choices(list(FORMS), list(FORMS.values()))[0]
    kind = "eventually" if form.startswith("lookup") else rng.choice(("always", "eventually"))
    if behavior == "crawls":
        form = rng.choice(("empty", "number", "minimum", "maximum"))
        kind = "eventually"
    has_unique_ids = form.startswith("lookup") or behavior == "reuses ids"
    scenario = Scenario(
        behavior,
        form,
        kind,
        id_type=rng.choice(ID_TYPES),
        shape=rng.choice(("scalars", "wrapped") if form == "mapping" else SHAPES),
        has_server_ids=behavior == "reuses ids" or rng.random() < 0.5,
        id_pool=0 if has_unique_ids else rng.choice((0, 0, 0, 0, 1, 3)),
        has_float_results=rng.random() < 0.3,
    )
    if form == "contains_each":
        scenario.occurs = rng.choice(("exactly_once",) * 2 + ("at_least_once", "at_most_once"))
        scenario.distinct = rng.random() < (0.4 if scenario.id_pool else 0.1)
        scenario.ignore_others = rng.random() < 0.2
    _draw_requests(rng, scenario, is_sequential)
    _store_orders(rng, scenario)
    _inject_behavior(rng, scenario)
    if behavior == "correct" and rng.random() < 0.4:
        scenario.mistake = rng.choice(_list_possible_mistakes(scenario) or [""])
    elif form in ("contains_each", "count") and behavior in ("correct", "loses"):
        scenario.has_baseline = bool(scenario.id_pool) or rng.random() < 0.7
    return scenario


def _draw_requests(rng: random.Random, scenario: Scenario, is_sequential: bool) -> None:
    fates = [("ok", True), ("ok", True)]
    others = [("ok", True), ("ok", True), ("fail", False), ("info", False), ("info", True)]
    if scenario.behavior == "slow" and scenario.id_pool:
        others.pop()  # Its row could stand in for a delayed one, which would then be no progress.
    fates += rng.choices(others, k=rng.randrange(5))
    if scenario.behavior == "applies rejected":
        fates.append(("fail", False))
    if scenario.behavior == "rejects all":
        fates = [("fail", False)] * 2
    rng.shuffle(fates)
    for number, (outcome, has_effect) in enumerate(fates, 1):
        invoked = number / 5 - rng.uniform(0, 0.15)
        completed = invoked + rng.uniform(0.001, 0.04 if is_sequential else 0.55)
        is_delayed = outcome == "info" and not is_sequential
        committed = rng.uniform(invoked, WORKLOAD_END if is_delayed else completed)
        order_id = scenario.make_id(
            rng.randint(1, scenario.id_pool) if scenario.id_pool else number
        )
        scenario.requests.append(
            Request(number, order_id, outcome, has_effect, invoked, committed, completed)
        )
    acknowledged = [request for request in scenario.requests if request.outcome == "ok"]
    if acknowledged and scenario.id_pool and scenario.has_server_ids:
        # Clients can know that generated values repeat only if they receive one twice.
        acknowledged[-1].id = acknowledged[0].id


def _store_orders(rng: random.Random, scenario: Scenario) -> None:
    """Add the rows of a correct store."""
    numbers = [1, 2, 50] if scenario.id_pool else [50, 51, 52]
    rows = [Row(scenario.make_id(n)) for n in rng.sample(numbers, rng.choice((0, 0, 1, 3)))]
    rows += [Row(r.id, r.number, r.committed) for r in scenario.requests if r.has_effect]
    for row in sorted(rows, key=lambda row: row.since):
        if not (scenario.distinct and any(row.id == other.id for other in scenario.rows)):
            scenario.rows.append(row)


def _inject_behavior(rng: random.Random, scenario: Scenario) -> None:
    """Change the rows of a correct store so that they show the scenario's behavior."""
    requests = scenario.requests
    acknowledged = [
        row for row in scenario.rows if row.request and requests[row.request - 1].outcome == "ok"
    ]
    if not acknowledged:  # All orders were rejected, or were upserts of existing rows.
        if scenario.behavior not in ("rejects all", "query breaks"):
            scenario.behavior = "correct"
        return

    victim = rng.choice(acknowledged)
    _alter_acknowledged_rows(scenario, acknowledged, victim)
    surplus = _make_surplus_rows(rng, scenario, victim)
    scenario.rows.extend(surplus)
    scenario.discrepancies.extend(surplus)


def _alter_acknowledged_rows(scenario: Scenario, acknowledged: list[Row], victim: Row) -> None:
    """Delay or lose rows, or change their ids, if the scenario's behavior calls for that."""
    discrepancies = scenario.discrepancies

    def delay(row: Row, until: float) -> None:
        discrepancies.append(replace(row, until=until))
        row.since = until

    match scenario.behavior:
        case "slow":
            shows_progress = scenario.form not in ("not_empty", "word", "boolean", "mapping")
            for position, row in enumerate(acknowledged, 1):
                delay(row, WORKLOAD_END + 0.9 * (position if shows_progress else 1))
        case "stalls":
            delay(victim, WORKLOAD_END + WITHIN + 2.5)
        case "crawls":
            ends = range(WORKLOAD_END + 1, 30 * WITHIN)
            discrepancies.extend(replace(victim, until=end) for end in ends)
        case "loses":
            delay(victim, NEVER)
        case "loses later":
            discrepancies.append(replace(victim, since=LATE))
            victim.until = LATE
        case "reuses ids":
            first, second = acknowledged[:2]
            second.id = scenario.requests[second.request - 1].id = first.id
            first.until = second.since
            discrepancies.append(replace(second))
        case "mangles ids":
            discrepancies.append(victim)
            victim.id = _mangle_id(scenario, victim.id)


def _make_surplus_rows(rng: random.Random, scenario: Scenario, victim: Row) -> list[Row]:
    """Return the rows that the scenario's behavior adds to those of a correct store."""
    match scenario.behavior:
        case "duplicates":
            return [replace(victim)]
        case "duplicates later":
            return [replace(victim, since=LATE)]
        case "duplicates briefly":
            return [replace(victim, until=WORKLOAD_END + 0.9)]
        case "applies rejected":
            rejected = [request for request in scenario.requests if request.outcome == "fail"]
            request = rng.choice(rejected)
            if not (scenario.distinct and any(row.id == request.id for row in scenario.rows)):
                return [Row(request.id, request.number, request.committed)]
        case "invents":
            count = rng.randint(1, 2)
            return [replace(victim, id=scenario.make_id(rng.randint(70, 71))) for _ in range(count)]
    return []


def _mangle_id(scenario: Scenario, order_id: Any) -> Any:
    """Return an id that is different, but is equal after a careless conversion if possible."""
    match scenario.id_type:
        case "large integer":
            return order_id + 1
        case "hex":
            return order_id.replace("e65", "0e64")
        case "numeric string":
            return order_id.removesuffix("0")
    return scenario.make_id(80)


def _list_possible_mistakes(scenario: Scenario) -> list[str]:
    mistakes = []
    if _correct_path(scenario):
        mistakes += ["no path", "misspelled path"]
    if scenario.form == "maximum" and scenario.shape != "rows":  # The row [0] is not empty.
        mistakes.append("empty on a number")
    if scenario.form == "lookup":
        mistakes += ["empty on a misspelled URL", "undeclared not-found body"]
    if scenario.form == "boolean":
        mistakes.append("number for a boolean")
    if scenario.shape == "rows" and scenario.form in ("contains_each", "count", "number"):
        mistakes.append("extra column")
    return mistakes


def _correct_path(scenario: Scenario) -> str:
    if scenario.shape not in ("objects", "wrapped") or scenario.form == "lookup":
        return ""
    prefix = "data" if scenario.shape == "wrapped" else ""
    if scenario.form in ("empty", "not_empty", "mapping"):
        return prefix
    return f"{prefix}[*].id" if scenario.form in LIST_FORMS else f"{prefix}.id".lstrip(".")


def build_property(scenario: Scenario, query: dict[str, Any]) -> dict[str, Any]:
    """Return the plan's entry for the property, given the request that it sends."""
    expectations = AUDITS | {
        "contains_each": {"contains_each": "{order.id}"},
        "count": "{order.count}",
        "lookup": "not_empty",
        "lookup field": "{order.item}",
    }
    mistaken = {
        "empty on a number": "empty",
        "empty on a misspelled URL": "empty",
        "number for a boolean": 1,
    }
    expect = mistaken.get(scenario.mistake, expectations[scenario.form])
    options = {"expect": expect, "within": f"{WITHIN}s"}
    options |= {"every": "500ms"} if scenario.kind == "always" else {"settle": f"{SETTLE}s"}
    if (path := _correct_path(scenario)) and scenario.mistake != "no path":
        options["value_path"] = f"{path}x" if scenario.mistake == "misspelled path" else path
    if scenario.occurs != "exactly_once":
        options["occurs"] = scenario.occurs
    options |= {key: True for key in ("distinct", "ignore_others") if getattr(scenario, key)}
    return {"name": "orders", scenario.kind: options | query}


def compute_result(scenario: Scenario, rows: list[Row]) -> Any:
    """Return the result of the query before it is given a shape, if it selects `rows`."""
    count = len(rows)
    if scenario.is_lookup:
        return "new" if scenario.form == "lookup" else rows[-1].request
    if scenario.form in ("contains_each", "empty"):
        return [row.id for row in rows]
    return {
        "count": count,
        "not_empty": [] if rows else [1],
        "number": 100 + count,
        "minimum": -count,
        "maximum": count,
        "word": "inconsistent" if rows else "consistent",
        "boolean": not rows,
        "list": list(range(1, 3 + count)),
        "mapping": {"pending": count},
    }[scenario.form]


def render_lookup(scenario: Scenario, rows: list[Row], order_id: Any) -> tuple[str, str] | None:
    """Return the response to a lookup that selects `rows`, or None for status 404."""
    if scenario.mistake == "undeclared not-found body":
        return json.dumps({"id": order_id, "error": "not found"}), "application/json"
    is_found = rows and scenario.mistake != "empty on a misspelled URL"
    return render_response(scenario, rows) if is_found else None


def render_response(scenario: Scenario, rows: list[Row]) -> tuple[str, str]:
    """Return the body and the content type of the response to a query that selects `rows`."""
    result = compute_result(scenario, rows)
    is_list = isinstance(result, list)
    values = result if is_list else [result]
    if scenario.has_float_results:
        values = [float(v) if type(v) is int and v < 2**53 else v for v in values]
    document: Any
    if scenario.shape == "text":
        return "\n".join(v if isinstance(v, str) else json.dumps(v) for v in values), "text/plain"
    if scenario.shape == "rows":
        document = [[v, "new"] if scenario.mistake == "extra column" else [v] for v in values]
    else:
        if scenario.shape != "scalars" and scenario.form != "mapping":
            values = [{"id": value, "state": "new"} for value in values]
        document = values if is_list else values[0]
        if scenario.shape == "wrapped":
            document = {"data": document}
    return json.dumps(document), "application/json"
