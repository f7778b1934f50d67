"""Tests on external ZooKeeper histories: optional fields may be missing, required ones may not."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from tests.support.fakes.zookeeper_ensemble import FakeZkEnsemble
from tests.support.seeds import Seeds
from tests.unit.checker.zookeeper.test_checker import LOG_MODES, check_history
from weaklink.checker.zookeeper.committed_log import validate_history_fields
from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.history import History, dump_jsonl
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import INVOKE, WATCH, Op
from weaklink.harness.results.history_loader import load

OMITTED_FIELD_CASES: dict[str, tuple[tuple[str, ...], float]] = {
    "no sessions": (("session", "seq"), 1),
    "no numbers within a session": (("seq",), 1),
    "no nodes": (("node",), 1),
    "some zxids missing": (("position",), 0.3),
    "some sessions missing": (("session", "seq"), 0.3),
    "some answers with nothing of these": (("session", "seq", "position"), 0.3),
}


def drop_fields(
    history: History, fields: tuple[str, ...], probability: float, rng: Random
) -> History:
    """Remove `fields` from each completion with the given probability."""
    ops = [
        replace(op, **dict.fromkeys(fields, UNSET))
        if op.type != INVOKE and op.process != WATCH and rng.random() < probability
        else op
        for op in history.ops
    ]
    return History(ops, node_states=history.node_states)


@pytest.mark.parametrize("case", OMITTED_FIELD_CASES)
def test_omitted_reply_fields_cause_no_false_positives(case: str, seeds: Seeds) -> None:
    fields, probability = OMITTED_FIELD_CASES[case]
    for seed in seeds(6):
        rng = Random(f"{case}/{seed}")
        service = FakeZkEnsemble(
            rng.randrange(1 << 32), pipeline=rng.randint(1, 4), sessions=rng.randint(1, 5),
            unknown=rng.randrange(3) / 30,
        )  # fmt: skip
        history = service.run(rng.randint(40, 100))
        for mode in ("whole logs", "no logs", rng.choice(list(LOG_MODES))):
            result = check_history(drop_fields(LOG_MODES[mode](history), fields, probability, rng))
            assert result.verdict == "valid", (mode, result.message)


def test_session_id_need_not_be_a_zxid() -> None:
    """Apache ZooKeeper's session ids are not zxids, and are larger than any zxid."""
    ops = [
        Op(0, 0, 0, "invoke", "exists", "/a"),
        Op(1, 5, 0, "ok", "exists", None, session="0x10000a3b4c50000", seq=1, position=1 << 32 | 2),
    ]
    assert check_history(History(ops)).verdict == "valid"


@pytest.mark.parametrize("session", ["0x2", UNSET])
def test_process_without_session_id_may_have_changed_session(session: Any) -> None:
    """A process counts as one session only if no reply in the history has a session id."""
    ops = [
        Op(0, 0, 0, "invoke", "exists", "/a"),
        Op(1, 5, 0, "ok", "exists", None, position=9),
        Op(2, 6, 0, "invoke", "exists", "/a"),
        Op(3, 7, 0, "ok", "exists", None, position=7),
        Op(4, 8, 1, "invoke", "exists", "/a"),
        Op(5, 9, 1, "ok", "exists", None, position=9, session=session),
    ]
    assert check_history(History(ops)).verdict == ("invalid" if session is UNSET else "valid")


@pytest.mark.parametrize("position", [1, UNSET])
@pytest.mark.parametrize(
    ("f", "path", "type_", "result", "verdict"),
    [
        ("exists", "/", "ok", {"ephemeralOwner": 0}, "valid"),
        ("exists", "/", "ok", {"ephemeralOwner": "0x7"}, "invalid"),
        ("exists", "/a", "fail", "no-node", "valid"),
        ("exists", "/", "fail", "no-node", "invalid"),
        ("getData", "/a", "fail", "bad-version", "invalid"),
    ],
)
def test_reply_gets_same_verdict_with_and_without_zxid(
    position: Any, f: str, path: str, type_: str, result: Any, verdict: str
) -> None:
    fields = {"value" if type_ == "ok" else "error": result}
    ops = [Op(0, 0, 0, "invoke", f, path), Op(1, 5, 0, type_, f, position=position, **fields)]
    assert check_history(History(ops)).verdict == verdict


MALFORMED_OPS = {
    "unknown operation": (Op(0, 0, 0, "invoke", "fly", 1), "fly is not a ZooKeeper request"),
    "missing version": (
        Op(0, 0, 0, "invoke", "setData", ["/a", 1]),
        "setData takes [path, data, version], version -1 for any, not [",
    ),
    "zxid as a string": (
        Op(0, 0, 0, "invoke", "exists", "/a", position="0x100000002"),
        "position must be the zxid as an integer",
    ),
}


@pytest.mark.parametrize("case", MALFORMED_OPS)
def test_malformed_op_is_rejected_with_line_number(case: str, tmp_path: Path) -> None:
    op, expected = MALFORMED_OPS[case]
    lines = [op] if op.position is UNSET else [replace(op, position=UNSET), replace(op, type="ok")]
    with pytest.raises(HistoryError) as raised:
        validate_history_fields(History(lines), tmp_path / "h.jsonl")
    assert str(raised.value).startswith(f"{tmp_path / 'h.jsonl'}:{len(lines)}: {expected}")


def test_log_entry_without_term_is_rejected(tmp_path: Path) -> None:
    history = FakeZkEnsemble(3).run(30)
    log = [dict(line) for line in history.node_states["n2"].log]
    del log[4]["term"]
    corrupted = History(
        history.ops, node_states={**history.node_states, "n2": NodeState(log, None, "")}
    )
    with pytest.raises(
        HistoryError, match=r"n2/log\.jsonl:5: missing term: a log entry must have "
    ):
        validate_history_fields(corrupted, tmp_path / "history.jsonl")


def test_node_logs_load_from_log_jsonl_alone(tmp_path: Path) -> None:
    """External histories provide only <node>/log.jsonl for each node, next to history.jsonl."""
    from msgspec.json import Encoder

    history = FakeZkEnsemble(3).run(60)
    dump_jsonl(history.ops, tmp_path / "history.jsonl")
    for node, dump in history.node_states.items():
        (tmp_path / node).mkdir()
        (tmp_path / node / "log.jsonl").write_bytes(Encoder().encode_lines(dump.log))
    loaded = load(tmp_path)
    log: list[Any] = loaded.node_states["n1"].log
    assert [line["index"] for line in log] == list(range(1, len(log) + 1))
    data = check_history(loaded).data
    assert data["not_checked"].keys().isdisjoint({"Z7", "Z8", "Z9"})


@pytest.mark.parametrize("code", ["bad-version", "node-exists"])
@pytest.mark.parametrize(("seen", "verdict"), [(2, "valid"), (3, "invalid")])
def test_cas_that_lost_a_race_has_no_effect(code: str, seen: int, verdict: str) -> None:
    """Apache ZooKeeper assigns a zxid to the rejection, and exposes no log with the version."""
    ops = [
        Op(0, 0, 0, "invoke", "cas", [None, 3], key=1),
        Op(1, 1, 1, "invoke", "write", 2, key=1),
        Op(2, 2, 1, "ok", "write", 2, key=1, position=7),
        Op(3, 3, 0, "fail", "cas", [None, 3], code, key=1, position=8),
        Op(4, 4, 0, "invoke", "read", None, key=1),
        Op(5, 5, 0, "ok", "read", seen, key=1, position=8),
    ]
    assert check_history(History(ops)).verdict == verdict
