"""The note about a response that leaves many outcomes unknown."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from tests.support.builders.programs import REGISTER_CLIENT, client_options
from weaklink.harness.analysis.unknown_outcomes import warn_undeclared_response
from weaklink.harness.clients.response import ServiceResponse
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, info, invoke, ok


def list_notes(
    errors: Sequence[Any], *, successes: int = 30, f: str = "write", complete: Any = info
) -> list[str]:
    ops: list[Op] = []
    for process, error in enumerate([*errors, *[None] * successes]):
        request = invoke(f, process, process=process)
        ops += [request, complete(request, error) if error else ok(request, process)]
    history = History([replace(op, index=index, time=index) for index, op in enumerate(ops)])
    return list(map(str, warn_undeclared_response(history)))


@pytest.mark.parametrize(
    ("f", "error", "line"),
    [
        ("write", ["status-503", "not leader"], 'fail_if: {status: 503, contains: "not leader"}'),
        ("write", ["status-400", ""], "fail_if: {status: 400}"),
        ("write", ["status-UNAVAILABLE", ""], "fail_if: {status: UNAVAILABLE}"),
        ("write", ["error-reply", "NOTLEADER 10.0.0.2"], 'fail_if: {contains: "NOTLEADER"}'),
        ("write", ["status-307", "redirected to /1"], "follow_redirects: true"),
        ("acquire", ["status-409", "held"], 'mismatch_if: {status: 409, contains: "held"}'),
    ],
)
def test_note_has_the_line_that_declares_the_response(f: str, error: Any, line: str) -> None:
    [note] = list_notes([error] * 30, f=f)
    assert note.split("`")[1] == line


def test_redirects_that_were_followed_in_vain_get_no_advice() -> None:
    assert not list_notes([["status-307", "too many redirects"]] * 30)


@pytest.mark.parametrize(("read_value", "note_count"), [(7, 0), (None, 1)])
def test_response_whose_write_was_read_gets_no_advice(read_value: Any, note_count: int) -> None:
    ops: list[Op] = []
    for value in range(30):
        write = invoke("write", value, process=value)
        ops += [write, info(write, ["error-reply", "ERR leadership lost; outcome unknown"])]
    read = invoke("read", None, process=30)
    ops += [read, ok(read, read_value)]
    history = History([replace(op, index=index, time=index) for index, op in enumerate(ops)])
    assert len(list(warn_undeclared_response(history))) == note_count


def test_line_matches_the_responses_that_name_any_leader_and_no_others() -> None:
    bodies = [f'{{"error": "not the leader", "leader": "n{number % 3}"}}' for number in range(30)]
    [note] = list_notes([["status-503", body] for body in bodies])
    client = client_options(**REGISTER_CLIENT, **yaml.safe_load(note.split("`")[1]))
    assert all(ServiceResponse(body, status=503).matches_any(client.fail_if) for body in bodies)
    assert not ServiceResponse("no quorum", status=503).matches_any(client.fail_if)


def test_no_note_about_rare_responses_timeouts_or_known_outcomes() -> None:
    error = ["status-503", "no quorum"]
    assert not list_notes([error] * 5, successes=5)
    assert not list_notes([error] * 30, successes=400)
    assert not list_notes(["timeout"] * 30)
    assert not list_notes([["status-504", "no response"]] * 30)
    assert not list_notes([error] * 30, complete=fail)
