"""Tests for what a plan may say about gRPC calls. They need none of gRPC's libraries."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.programs import REGISTER_CLIENT, make_program, option_errors
from weaklink.harness.clients.served import Outcome, classify_outcome
from weaklink.harness.history.op import info, invoke

PUT = {"call": "KV/Put"}
NOT_LEADER = {"status": "UNAVAILABLE", "contains": "not leader"}


def with_write(request: dict[str, Any], **client: Any) -> dict[str, Any]:
    return {"client": {"grpc": {"write": PUT | request}, **client}}


@pytest.mark.parametrize(
    "options",
    [
        with_write({"fail_on": "FAILED_PRECONDITION", "not_found_on": ["NOT_FOUND", "OK"]}),
        with_write({"fail_if": NOT_LEADER}, fail_if=NOT_LEADER),
        with_write({}, unknown_if={"status": "UNAVAILABLE"}, mismatch_if={"status": "ABORTED"}),
        {"client": REGISTER_CLIENT, "join": PUT | {"ok_on": "ALREADY_EXISTS"}, "dump": PUT},
    ],
)
def test_valid_calls_require_a_library(options: dict[str, Any]) -> None:
    assert make_program(command=["x", "{client}"], **options).client_settings.library


@pytest.mark.parametrize(
    ("options", "path", "code"),
    [
        # gRPC reports these statuses for calls that took effect.
        (with_write({"fail_on": "UNAVAILABLE"}), "client.grpc.write.fail_on", "conflict"),
        (with_write({"not_found_on": "UNKNOWN"}), "client.grpc.write.not_found_on", "conflict"),
        (with_write({"ok_if": {"status": "INTERNAL"}}), "client.grpc.write.ok_if", "conflict"),
        (with_write({}, fail_if={"status": "DEADLINE_EXCEEDED"}), "client.fail_if", "conflict"),
        (with_write({}, mismatch_if={"status": "CANCELLED"}), "client.mismatch_if", "conflict"),
        # The statuses of the other protocol would never match.
        (with_write({}, fail_if={"status": 409}), "client.fail_if", "conflict"),
        ({"client": REGISTER_CLIENT | {"fail_if": NOT_LEADER}}, "client.fail_if", "conflict"),
        (
            {"client": {"http": {"write": {"put": "/", "fail_if": NOT_LEADER}}}},
            "client.http.write.fail_if",
            "conflict",
        ),
        (with_write({}) | {"join": PUT | {"ok_on": 409}}, "join.ok_on", "conflict"),
        (with_write({}) | {"join": PUT | {"json": {}}}, "join.json", "conflict"),
        (with_write({}) | {"role": PUT | {"get": "/"}}, "role", "conflict"),
        (with_write({}, follow_redirects=True), "client.follow_redirects", "conflict"),
        (with_write({}) | {"url": "https://{address}:{client}"}, "url", "unsupported"),
        (with_write({"message": {"k": "{kye}"}}), "client.grpc.write.message.k", "unknown-name"),
        (with_write({"node": "n9"}), "client.grpc.write.node", "unknown-name"),
        ({"client": {"grpc": {"read": PUT}}}, "client.grpc.read.value_path", "missing-key"),
        ({"client": REGISTER_CLIENT, "protos": "kv.proto"}, "protos", "conflict"),
    ],
)
def test_invalid_calls_are_rejected(options: dict[str, Any], path: str, code: str) -> None:
    errors = option_errors(lambda: make_program(command=["x", "{client}"], **options))
    assert errors == [(path, code)]


@pytest.mark.parametrize(
    ("status", "outcome"),
    [
        ("ABORTED", Outcome.REJECTED),
        ("FAILED_PRECONDITION", Outcome.REJECTED),
        ("UNAVAILABLE", Outcome.ERROR),
        ("CANCELLED", Outcome.ERROR),
        ("RESOURCE_EXHAUSTED", Outcome.ERROR),
        ("UNAUTHENTICATED", Outcome.ERROR),
    ],
)
def test_only_statuses_about_the_data_count_as_service(status: str, outcome: Outcome) -> None:
    assert classify_outcome(info(invoke("cas", [1, 2]), [f"status-{status}", ""])) is outcome
