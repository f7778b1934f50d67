"""Errors have stable codes and fields, which survive pickling, serialization and redaction."""

from __future__ import annotations

import errno
import pickle
import re

import msgspec
import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import (
    ErrorInfo,
    HistoryError,
    InfrastructureError,
    InvariantViolationError,
    PlanError,
    UserError,
    WeaklinkError,
    describe_exception,
    format_user_code_location,
    stable_exception_name,
)
from weaklink.harness.base.options import OptionCode
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.processes import control_channel

CRASH_ERROR = InfrastructureError(
    "n1 crashed", code=ErrorCode.NODE_CRASHED, node="n1", exit_status=-9, log_tail="panic: x"
)


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (CRASH_ERROR, "node-crashed"),
        (UserError("bad flag"), "invalid-argument"),
        (HistoryError("bad line", path="h.edn", line=3), "invalid-history"),
        (InvariantViolationError("two leaders"), "invariant-violated"),
        (InvariantViolationError("two leaders", code="election-safety"), "election-safety"),
    ],
)
def test_error_survives_pickling(error: WeaklinkError, code: str) -> None:
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), copy.code, copy.info, str(copy)) == (
        type(error),
        code,
        error.info,
        str(error),
    )


def test_plan_error_survives_pickling() -> None:
    with pytest.raises(PlanError) as raised:
        load_plan({"system": "no-such-system", "workload": "register"})
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (copy.code, copy.info) == (ErrorCode.INVALID_PLAN, raised.value.info)


def test_error_survives_the_control_channel() -> None:
    data = msgspec.msgpack.encode(control_channel.ProcessFailed(CRASH_ERROR.info))
    received = msgspec.msgpack.decode(data, type=control_channel.FromNode)
    assert InfrastructureError.from_info(received.error).info == CRASH_ERROR.info


def test_context_keeps_the_code_and_fields() -> None:
    error = CRASH_ERROR.with_context("restart failed", peers_down=True)
    assert error.code == ErrorCode.NODE_CRASHED
    assert error.info.fields == {**CRASH_ERROR.info.fields, "peers_down": True}
    assert "peers_down" not in CRASH_ERROR.info.fields


def test_text_includes_the_log_and_the_hint() -> None:
    text = str(ErrorInfo("x", "MESSAGE", {"log_path": "PATH", "log_tail": "TAIL", "hint": "HINT"}))
    assert re.findall("[A-Z]+", text) == ["MESSAGE", "PATH", "TAIL", "HINT"]


def test_unexpected_exception_from_user_code_is_described() -> None:
    with pytest.raises(OSError) as raised:
        raise OSError(errno.ENOSPC, "full")
    info = describe_exception(raised.value)
    assert info.code == ErrorCode.USER_CODE_ERROR
    assert (info.fields["exception"], info.fields["errno"]) == ("OSError", errno.ENOSPC)


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_full_disk_is_no_internal_error(number: int) -> None:
    assert describe_exception(OSError(number, "full")).code == ErrorCode.DISK_FULL


def test_unexpected_exception_without_user_code_is_internal() -> None:
    assert describe_exception(KeyError(3)).code == ErrorCode.INTERNAL_ERROR


def test_every_code_is_documented() -> None:
    invariant_codes = {
        code
        for path in (ROOT / "systems").glob("*/invariants/*.py")
        for code in re.findall(r'code="([^"]+)"', path.read_text())
    }
    assert invariant_codes
    page = (ROOT / "docs/generated/codes.md").read_text()
    documented = set(re.findall(r"^\| `([a-z-]+)` \|", page, re.MULTILINE))
    assert {*ErrorCode, *NoteCode, *OptionCode, *invariant_codes} <= documented


def test_exception_type_is_not_an_internal_name() -> None:
    internal = type("Private", (KeyError,), {"__module__": "weaklink.systems"})
    user_defined = type("Mine", (KeyError,), {"__module__": "mine"})
    names = [stable_exception_name(error) for error in (internal(), user_defined(), CRASH_ERROR)]
    assert names == ["KeyError", "Mine", "node-crashed"]


def test_compiled_library_is_not_user_code() -> None:
    with pytest.raises(ZeroDivisionError) as raised:
        exec(compile("1 / 0", "uvloop/loop.pyx", "exec"), {})
    assert format_user_code_location(raised.value).startswith(f" ({__file__}:")
