"""An operation that the client defines, and that nothing would send, gets a warning."""

from __future__ import annotations

import warnings
from collections.abc import Callable
from typing import Any

import pytest

from weaklink.harness.build.build import load_built_plan, load_plan

REGISTER = {"read": {"get": "/kv/{key}"}, "write": {"put": "/kv/{key}", "json": "{value}"}}
QUEUE = {"enqueue": {"post": "/jobs/{value}"}, "dequeue": {"delete": "/jobs"}}
DELETE = {"delete": "/kv/{key}"}


def list_warnings(
    requests: dict[str, Any], workload: Any = "register", load: Callable[..., Any] = load_plan
) -> list[str]:
    system = {"command": ["server", "{client}"], "client": {"http": REGISTER | requests}}
    with warnings.catch_warnings(record=True, action="always") as caught:
        load({"name": "x", "system": system, "workload": workload, "driver": "live"})
    return [str(warning.message) for warning in caught]


@pytest.mark.parametrize("load", [load_plan, load_built_plan])
def test_unknown_operation_is_named(load: Callable[..., Any]) -> None:
    (message,) = list_warnings({"scan": {"get": "/kv"}}, load=load)
    assert "system.client.http.scan" in message and "never sends `scan`" in message


@pytest.mark.parametrize("name", ["del", "delte"])
def test_misspelled_operation_gets_a_hint(name: str) -> None:
    (message,) = list_warnings({name: DELETE})
    assert "did you mean `delete`?" in message


def test_operation_of_a_workload_that_the_client_cannot_run_is_named() -> None:
    (message,) = list_warnings({"enqueue": QUEUE["enqueue"]})
    assert "never sends `enqueue`" in message


def test_client_may_be_shared_between_workloads() -> None:
    for workload in ("register", "queue"):
        assert not list_warnings({**QUEUE, "delete": DELETE}, workload)


def test_delete_that_no_default_adds_is_named_until_the_plan_decides() -> None:
    requests = {"cas": {"put": "/kv/{key}/{old}/{new}"}, "delete": DELETE}
    kv = {"name": "kv", "kinds": ["register"]}
    (message,) = list_warnings(requests, kv)
    assert "`delete_ratio`" in message
    for options in ({"delete_ratio": 0}, {"delete_ratio": 0.1}, {"cas_ratio": 0}):
        assert not list_warnings(requests, kv | options)
