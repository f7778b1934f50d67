"""Build the facts about an exit from a few words, so that tests of its judge read as tables."""

from __future__ import annotations

import signal
from typing import Any

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import ErrorFields, ErrorInfo
from weaklink.harness.interfaces.node_exits import (
    DiskTrouble,
    Membership,
    NodeExit,
    Occasion,
    PeerFacts,
    ProcessAge,
    RestartPolicy,
)

_FLAGS: dict[str, dict[str, Any]] = {
    "bundled": {"is_external": False, "restart_policy": RestartPolicy.UNAVAILABLE},
    "starting": {"is_starting": True},
    "damaged": {"is_damaged": True},
    "disk-full": {"disk": DiskTrouble.FULL},
    "io-error": {"disk": DiskTrouble.FAILING},
    "port-taken": {"port_conflict": "port 80 was taken by user 7"},
    "signaled": {"may_be_signaled": True},
    "fault-target": {"is_fault_target": True, "may_be_signaled": True},
    "may-be-job": {"may_be_job": True},
    "leaving": {"membership": Membership.LEAVING},
    "joining": {"membership": Membership.JOINING},
    "always": {"restart_policy": RestartPolicy.ALWAYS},
    "restart-exhausted": {"restart_policy": RestartPolicy.EXHAUSTED},
}
_OTHER_FLAGS = ("panic", "other-links", "unknown-links")
_KEYS = ("status", "signal", "error", "during", "start", "lost")
_TIME_KEYS = ("lifetime", "since_fault", "since_stall", "recovery_time")


def make_exit(text: str) -> NodeExit:
    """Return the exit of n1, one of three replicas of a program, that `text` describes.

    Its words are the flags and keys above, as in "signal=SEGV lost=n2,n3 damaged". Times are in
    seconds. By default, the process has lived for one, and the run has had no fault.
    """
    flags = [word for word in text.split() if "=" not in word]
    values = dict(word.split("=") for word in text.split() if "=" in word)
    assert values.keys() <= {*_KEYS, *_TIME_KEYS}, text

    fields = ErrorFields(node="n1")
    if "status" in values:
        fields["exit_status"] = int(values["status"])
    if "signal" in values:
        fields["exit_status"] = -signal.Signals[f"SIG{values['signal']}"]
    if "panic" in flags:
        fields["fatal_error"] = "panic: bad index"
    occasion = Occasion(values.get("during", "running"))
    is_start = occasion not in (Occasion.RUNNING, Occasion.STOPPING)
    code = values.get("error", "node-start-failed" if is_start else "node-crashed")

    lost = tuple(values["lost"].split(",")) if "lost" in values else ()
    times = {key: int(float(values[key]) * SECOND) for key in _TIME_KEYS if key in values}
    facts: dict[str, Any] = {"is_external": True, "restart_policy": RestartPolicy.UNSET}
    for flag in flags:
        facts |= {} if flag in _OTHER_FLAGS else _FLAGS[flag]
    return NodeExit(
        node="n1",
        start=int(values.get("start", 1)),
        time=5 * SECOND,
        occasion=occasion,
        error=ErrorInfo(code, "node n1 exited", fields),
        peers=PeerFacts(
            replicas=("n1", "n2", "n3"),
            unreachable=lost,
            may_lack_any=bool(lost) or "other-links" in flags or "unknown-links" in flags,
            has_unknown_links="unknown-links" in flags,
        ),
        age=ProcessAge(**{"lifetime": SECOND, **times}),
        **facts,
    )
