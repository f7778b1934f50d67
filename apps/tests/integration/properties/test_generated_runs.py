"""Whole simulated runs of generated order stores, over HTTP, SQL and Redis.

One client sends requests in order. The store gives the scripted reply to each, and rejects any
further ones. A row appears with the request that causes it, or at its scripted time if that is
after the workload.
"""

from __future__ import annotations

import json
import random
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

from apps.tests.support.generators.order_store import (
    BEHAVIORS,
    WORKLOAD_END,
    Scenario,
    build_property,
    draw_scenario,
)
from apps.tests.support.oracles.order_store import QueryTimes, describe_outcome, predict_outcomes
from weaklink.harness.build import build
from weaklink.harness.history.history import History
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

RUN_COUNTS = {"http": 44, "sql": 28, "redis": 28}
QUICK_RUN_COUNT = 1  # For each protocol, without `--real`.
REQUIREMENTS = {"http": (), "sql": ("system: postgres",), "redis": ("system: redis",)}
ID_TEMPLATES = {
    "integer": "{unique}",
    "uuid": "00000000-0000-4000-8000-00000000000{unique}",
    "hex": "{unique}e65",
    "numeric string": "{unique}.50",
}
CONDITIONS = {"fail_if": {"equals": "fail"}, "unknown_if": {"equals": "info"}}


class Deployment(NamedTuple):
    """The parts of a plan that depend on the protocol."""

    service: dict[str, Any]
    operation: dict[str, Any]
    query: dict[str, Any]


def deploy_http(scenario: Scenario, directory: Path) -> Deployment:
    (directory / "scenario.json").write_text(json.dumps(asdict(scenario)))
    server = Path(__file__).with_name("order_server.py")
    service = {
        "command": [sys.executable, str(server), "{client}", str(directory / "scenario.json")],
        "environment": {"PYTHONPATH": str(server.parents[4])},
    }
    operation: dict[str, Any] = {"post": "/", "json": {"item": "{unique}"}, "fail_on": 409}
    if scenario.has_server_ids:
        operation["capture"] = {"id": "order.id"}
    else:
        operation["json"]["id"] = ID_TEMPLATES[scenario.id_type]
    return Deployment(service, operation, {"get": "/{order.id}" if scenario.is_lookup else "/"})


def deploy_sql(scenario: Scenario, directory: Path) -> Deployment:
    """Keep the store's progress in sequences, which a rejection does not roll back."""
    types = {"integer": "int", "large integer": "bigint", "float": "numeric", "uuid": "uuid"}
    id_type = types.get(scenario.id_type, "text")
    number_type = "numeric(30, 2)" if scenario.has_float_results else "bigint"
    if "int" in id_type:
        id_type = number_type
    now = "(extract(epoch from clock_timestamp()) * 1000)::bigint"
    setup = [
        "create sequence received minvalue 0",
        "create sequence started minvalue 0",
        f"create table replies (number int, outcome text, id {id_type})",
        f"create table script (id {id_type}, item int, since float, until float)",
        *(
            f"insert into replies values ({r.number}, '{r.outcome}', '{r.id}')"
            for r in scenario.requests
        ),
        *(
            f"insert into script values ('{r.id}', {r.request}, {r.since}, {r.until})"
            for r in scenario.queried_rows
        ),
        f"""create view orders as select id, item from script, received, lateral (
                select case last_value when 0 then -1 else ({now} - last_value) / 1000.0 end as now
                from started) clock
            where item <= last_value and now < until
                and (since <= {WORKLOAD_END} or since <= now)""",
    ]
    statement = f"""
        select coalesce(outcome, 'fail') as outcome, id
        from (select setval('received', {{item=unique}}::int) as number, last_value,
                     setval('started', case last_value when 0 then {now} else last_value end)
              from started) request left join replies using (number)"""
    operation: dict[str, Any] = {"sql": statement}
    operation |= {key: {"path": "outcome", **value} for key, value in CONDITIONS.items()}
    count = f"count(*)::{number_type}"
    source = {
        "contains_each": "id from orders",
        "empty": "id from orders",
        "count": f"{count} as id from orders",
        "lookup": "item as id from orders where id = {order.id}",
        "lookup field": "item as id from orders where id = {order.id}",
        "not_empty": "1 as id where not exists (select from orders)",
        "number": f"100 + {count} as id from orders",
        "minimum": f"-{count} as id from orders",
        "maximum": f"{count} as id from orders",
        "word": "case count(*) when 0 then 'consistent' else 'inconsistent' end as id from orders",
        "boolean": "count(*) = 0 as id from orders",
        "list": "generate_series(1, 2 + (select count(*) from orders)) as id",
    }[scenario.form]
    has_columns = scenario.shape == "objects" or scenario.mistake == "extra column"
    extra_column = "'new' as state, " if has_columns else ""
    query = {"sql": f"select {extra_column}{source}"}
    return Deployment({"postgres": {"setup": setup}}, _add_id(scenario, operation, "id"), query)


def deploy_redis(scenario: Scenario, directory: Path) -> Deployment:
    """Run the store as Lua scripts. They have no braces, which would start a placeholder."""
    clock = "local time = redis.call('TIME') local now = time[1] + time[2] / 1e6 "
    replies = [str(r.id) if r.outcome == "ok" else r.outcome for r in scenario.requests]
    place = clock + (
        "redis.call('SETNX', 'started', now) redis.call('SET', 'received', ARGV[2]) "
        "return cjson.decode(ARGV[1])[tonumber(ARGV[2])] or redis.error_reply('ERR sold out')"
    )
    operation = {"redis": ["EVAL", place, 0, json.dumps(replies), "{item=unique}"], **CONDITIONS}
    operation["fail_if"] = [CONDITIONS["fail_if"], {"contains": "sold out"}]
    result = {
        "contains_each": "ids",
        "empty": "ids",
        "count": "#ids",
        "lookup": "item",
        "lookup field": "item",
        "number": "string.format('%.2f', 100 + #ids)",
        "minimum": "-#ids",
        "maximum": "tostring(#ids)",
        "word": "#ids == 0 and 'consistent' or 'inconsistent'",
        "boolean": "tostring(#ids == 0)",
        "not_empty": "cjson.decode(#ids == 0 and '[1]' or '[]')",
        "list": "cjson.decode(#ids == 0 and '[1, 2]' or '[1, 2, ' .. #ids .. ']')",
    }[scenario.form]
    read = clock + (
        "now = now - (redis.call('GET', 'started') or now + 1) "
        "local received = tonumber(redis.call('GET', 'received') or 0) "
        "local ids, item = cjson.decode('[]'), false "
        "for _, row in ipairs(cjson.decode(ARGV[1])) do "
        "  local id, request, since, expiry = unpack(row) "
        f" if request <= received and (since <= {WORKLOAD_END} or since <= now) and now < expiry "
        "  then table.insert(ids, id) item = id == ARGV[2] and tostring(request) or item end "
        f"end return {result}"
    )
    rows = [[str(row.id), row.request, row.since, row.until] for row in scenario.queried_rows]
    lookup_arguments = ["{order.id}"] if scenario.is_lookup else []
    query = {"redis": ["EVAL", read, 0, json.dumps(rows), *lookup_arguments]}
    return Deployment({"redis": {}}, _add_id(scenario, operation, "@"), query)


def _add_id(scenario: Scenario, operation: dict[str, Any], path: str) -> dict[str, Any]:
    """Capture the id, unless the client generates it. It is then the same as `item`."""
    return operation | {"capture": {"id": path}} if scenario.has_server_ids else operation


def is_supported(scenario: Scenario, protocol: str) -> bool:
    """Return whether the protocol can express the scenario."""
    client_id_types = ID_TEMPLATES if protocol == "http" else ["integer"]
    if not scenario.has_server_ids and (
        scenario.id_pool or scenario.id_type not in client_id_types
    ):
        return False
    if protocol == "http":
        return True
    if (
        scenario.form == "mapping"
        or scenario.behavior == "query breaks"
        or not scenario.has_baseline
        or (scenario.form == "lookup" and scenario.mistake)
    ):
        return False
    if protocol == "redis":
        return scenario.shape == "text" and scenario.mistake != "empty on a number"
    if scenario.form in ("contains_each", "list"):
        return scenario.shape in ("rows", "objects")
    return scenario.shape == "rows"


def draw_run(protocol: str, seed: int) -> tuple[Scenario, set[str]]:
    """Draw a scenario whose verdict does not depend on when the queries run, and predict it."""
    rng = random.Random(f"{protocol} {seed}")
    behaviors = [
        b for b in BEHAVIORS if b != "rejects all" and (protocol == "http" or b != "query breaks")
    ]
    behavior = "correct" if seed % 4 == 0 else behaviors[(seed - seed // 4) % len(behaviors)]
    while True:
        scenario = draw_scenario(rng, is_sequential=True)
        if scenario.behavior != behavior or not is_supported(scenario, protocol):
            continue
        frequent = [QueryTimes.at(step / 20) for step in range(20 * WORKLOAD_END + 1)]
        outcomes = predict_outcomes(scenario, frequent[-1:])
        later = predict_outcomes(scenario, [QueryTimes.at(WORKLOAD_END + 9)])
        if outcomes == later == predict_outcomes(scenario, frequent):
            return scenario, outcomes


@pytest.mark.parametrize(
    ("protocol", "seed"),
    [
        pytest.param(
            protocol,
            seed,
            marks=[pytest.mark.needs(*REQUIREMENTS[protocol])]
            + ([pytest.mark.real] if seed >= QUICK_RUN_COUNT else []),
        )
        for protocol, count in RUN_COUNTS.items()
        for seed in range(count)
    ],
)
def test_run_agrees_with_the_oracle(protocol: str, seed: int, tmp_path: Path) -> None:
    scenario, acceptable = draw_run(protocol, seed)
    deploy = {"http": deploy_http, "sql": deploy_sql, "redis": deploy_redis}[protocol]
    service, operation, query = deploy(scenario, tmp_path)
    plan = {
        "system": {"services": {"store": service}},
        "workload": {"operations": {"order": operation}},
        "properties": [build_property(scenario, query)],
        "driver": "sim",
        "concurrency": 1,
        "rate": 10,
        "time_limit": f"{WORKLOAD_END}s",
    }
    text = yaml.safe_dump(plan)
    if protocol != "http" and not scenario.has_server_ids:
        text = text.replace("{order.id}", "{order.item}")
    (tmp_path / "plan.yaml").write_text(text)
    built = build.load_built_plan(tmp_path / "plan.yaml")
    histories: list[History] = []
    run = run_plan(built, RunOptions(on_checked=lambda history, _: histories.append(history)))

    completions = [op.type for op in histories[0].ops if op.f == "order" and op.type != "invoke"]
    assert completions[: len(scenario.requests)] == [r.outcome for r in scenario.requests]
    assert describe_outcome(run.results["orders"]) in acceptable, scenario
