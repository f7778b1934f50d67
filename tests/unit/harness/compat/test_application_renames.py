"""Old spellings of programs, services, operations and properties keep their meaning."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.plan.parser import ParsedPlan, parse_plan
from weaklink.harness.plan.schema import dump_plan

CONTAINS_EACH = "{contains_each: '{a.id}'}"
# Every old key also occurs in user data, where it must stay as it is.
USER_DATA = "{value: 1, at: 2, keep: 3, missing: 4, once: 5, nodes: 6, finds: nothing, wait: 7}"
ENVIRONMENT = "{wait: a, first: b, nodes: c, once: d, value: e}"


def parse_text(directory: Path, text: str, *overrides: str, **environ: str) -> ParsedPlan:
    path = directory / "plan.yaml"
    path.write_text(text.replace("DATA", USER_DATA).replace("ENVIRONMENT", ENVIRONMENT))
    return parse_plan(path, overrides, environ)


def assert_equivalent(directory: Path, old: str, new: str, *overrides: str) -> None:
    expected = parse_text(directory, new)
    translated = parse_text(directory, old, *overrides)
    assert translated.require_valid() == expected.require_valid()
    assert translated.deprecations and not expected.deprecations


def test_old_program_keys_are_translated(tmp_path: Path) -> None:
    old = """
    workload: register
    tune: {wait: 9s}
    nemesis: {fault: upgrade, to: {ready: {log: up}}}
    system:
      command: [kv, "{client}"]
      environment: ENVIRONMENT
      ready: {get: /}
      wait: 5s
      first: n1
      member: "{node}"
      separator: ";"
      reach: ["127.0.0.1:1"]
      refuses_root: true
      join: {post: /join, json: DATA, refused: 409}
      after: {put: /, json: [DATA], missing: 404}
      client:
        follow: true
        http:
          read: {get: /, value: v, missing: 404, json: DATA}
          value: [{get: /, keep: {value: at}}, {put: /, json: DATA, refused: [409]}]
    """
    new = """
    workload: register
    overrides: {startup_timeout: 9s}
    nemesis: {fault: upgrade, to: {healthcheck: {log: up}}}
    system:
      command: [kv, "{client}"]
      environment: ENVIRONMENT
      healthcheck: {get: /}
      startup_timeout: 5s
      bootstrap_node: n1
      peer_format: "{node}"
      peer_separator: ";"
      host_services: ["127.0.0.1:1"]
      run_as_non_root: true
      join: {post: /join, json: DATA, fail_on: 409}
      post_start: {put: /, json: [DATA], not_found_on: 404}
      client:
        follow_redirects: true
        http:
          read: {get: /, value_path: v, not_found_on: 404, json: DATA}
          value: [{get: /, capture: {value: at}}, {put: /, json: DATA, fail_on: [409]}]
    """
    assert_equivalent(tmp_path, old, new)


def test_old_service_and_operation_keys_are_translated(tmp_path: Path) -> None:
    old = """
    tune: {db nodes: 2, api wait: 9s, api keep: 1, api first: 1}
    system:
      services:
        db: {postgres: {nodes: 3, logs: {never: [x]}, settings: {nodes: 1}}}
        queue:
          command: [queue, "{client}"]
          client: {text: {read: [{send: get, answer: "{value}", missing: END, refused: "NO"}]}}
        api: {command: [api], nodes: 2, environment: ENVIRONMENT, client: {command: [c], does: [a]}}
        seed: {post: /, at: api, json: DATA, refused: 409, once: true}
    workload:
      operations:
        keep: {post: /, at: api, json: DATA, keep: {at: value}}
    """
    new = """
    overrides: {db replicas: 2, api startup_timeout: 9s, api keep: 1, api first: 1}
    system:
      services:
        db: {postgres: {settings: {nodes: 1}}, replicas: 3, logs: {forbid: [x]}}
        queue:
          command: [queue, "{client}"]
          client:
            text: {read: [{send: get, response: "{value}", not_found_on: END, fail_on: "NO"}]}
        api:
          command: [api]
          replicas: 2
          environment: ENVIRONMENT
          client: {command: [c], operations: [a]}
        seed: {post: /, service: api, json: DATA, fail_on: 409, oneshot: true}
    workload:
      operations:
        keep: {post: /, service: api, json: DATA, capture: {at: value}}
    """
    assert_equivalent(tmp_path, old, new)


def with_property(entry: Any) -> str:
    plan = {"system": {"services": {"db": "redis"}}, "workload": "register", "properties": [entry]}
    return yaml.safe_dump(plan, sort_keys=False)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("finds: nothing", "expect: empty"),
        ("finds: something", "expect: not_empty"),
        ("finds: {at least: 0, at most: 9}", "expect: {min: 0, max: 9}"),
        ("finds: 5, at: db, value: a.b", "expect: 5, service: db, value_path: a.b"),
        ("finds: '{order.count}'", "expect: '{order.count}'"),
        ("finds: '{order.id}'", "expect: {contains_each: '{order.id}'}"),
        ("json: '{order.id}', finds: '{order.item}'", "json: '{order.id}', expect: '{order.item}'"),
        *(
            (f"finds: '{{a.id}}', times: {old}", f"expect: {CONTAINS_EACH}, occurs: {new}")
            for old, new in [
                ("once", "exactly_once"),
                ("at least once", "at_least_once"),
                ("at most once", "at_most_once"),
            ]
        ),
        ("finds: 1, times: once", "expect: 1"),
        ("finds: empty", "expect: {equals: empty}"),
        ("finds: {min: 1}", "expect: {equals: {min: 1}}"),
        ("finds: {at least: 1, a: 2}", "expect: {equals: {at least: 1, a: 2}}"),
        (
            f"json: {USER_DATA}, finds: {USER_DATA}",
            f"json: {USER_DATA}, expect: {{equals: {USER_DATA}}}",
        ),
    ],
)
@pytest.mark.parametrize("kinds", [("always", "always"), ("in the end", "eventually")])
def test_old_queries_are_translated(
    tmp_path: Path, old: str, new: str, kinds: tuple[str, str]
) -> None:
    old_query, new_query = (yaml.safe_load(f"{{post: /, {keys}}}") for keys in (old, new))
    assert_equivalent(
        tmp_path,
        with_property({"it holds": {kinds[0]: old_query}}),
        with_property({"name": "it holds", kinds[1]: new_query}),
    )


@pytest.mark.parametrize("name", ["name", "always", "python", "v1.2 works"])
def test_any_sentence_becomes_the_name(tmp_path: Path, name: str) -> None:
    old = {name: {"python": "a:b"}}
    new = {"name": name, "python": "a:b"}
    assert_equivalent(tmp_path, with_property(old), with_property(new))


@pytest.mark.parametrize("kinds", [("always", "always"), ("in the end", "eventually")])
def test_override_may_use_the_old_path_of_a_property(
    tmp_path: Path, kinds: tuple[str, str]
) -> None:
    old = with_property({"it holds": {kinds[0]: {"get": "/", "finds": 1}}})
    new = with_property({"name": "it holds", kinds[1]: {"get": "/", "expect": "empty"}})
    assert_equivalent(tmp_path, old, new, f"promises.0.it holds.{kinds[0]}.finds=nothing")


def test_secrets_under_old_keys_are_not_saved(tmp_path: Path) -> None:
    text = """
    system:
      services:
        api: {command: [api, "{client}"], after: {post: /, json: {value: "${TOKEN}"}}}
    workload:
      operations:
        order: {post: /, json: {at: "${TOKEN}", service: "${TOKEN}"}, keep: {id: "${TOKEN}"}}
    promises:
      - it holds:
          in the end: {post: /, json: {at: "${TOKEN}", expect: "${TOKEN}"}, finds: "${TOTAL}"}
    """
    saved = dump_plan(
        parse_text(tmp_path, text, TOKEN="s3cret-token", TOTAL="a total").require_valid()
    )
    assert "s3cret-token" not in saved
    assert "expect: a total" in saved  # Checking the saved run again needs this value.
