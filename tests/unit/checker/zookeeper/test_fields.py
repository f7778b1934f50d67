"""Histories of others: what they do not tell accuses nobody; what they must tell is asked for."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from tests.support.fakes.zookeeper_service import Service
from tests.support.seeds import Seeds
from tests.unit.checker.zookeeper.test_checker import MODES, judge
from weaklink.checker.zookeeper.log import ask_for_fields
from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.history import History, dump_jsonl
from weaklink.harness.history.node_state import Dump
from weaklink.harness.history.op import INVOKE, WATCH, Op
from weaklink.harness.store.history_loader import load

UNTOLD: dict[str, tuple[tuple[str, ...], float]] = {
    "no sessions": (("session", "seq"), 1),
    "no numbers within a session": (("seq",), 1),
    "no nodes": (("node",), 1),
    "some zxids missing": (("position",), 0.3),
    "some sessions missing": (("session", "seq"), 0.3),
    "some answers with nothing of these": (("session", "seq", "position"), 0.3),
}


def without(history: History, fields: tuple[str, ...], share: float, rng: Random) -> History:
    """The history with answers that tell less."""
    ops = [
        replace(op, **dict.fromkeys(fields, UNSET))
        if op.type != INVOKE and op.process != WATCH and rng.random() < share
        else op
        for op in history.ops
    ]
    return History(ops, dumps=history.dumps)


@pytest.mark.parametrize("untold", UNTOLD)
def test_what_answers_do_not_tell_accuses_nobody(untold: str, seeds: Seeds) -> None:
    fields, share = UNTOLD[untold]
    for seed in seeds(6):
        rng = Random(f"{untold}/{seed}")
        service = Service(
            rng.randrange(1 << 32), pipeline=rng.randint(1, 4), sessions=rng.randint(1, 5),
            unknown=rng.randrange(3) / 30,
        )  # fmt: skip
        history = service.run(rng.randint(40, 100))
        for mode in ("whole logs", "no logs", rng.choice(list(MODES))):
            result = judge(without(MODES[mode](history), fields, share, rng))
            assert result.verdict == "valid", (mode, result.cause)


def test_a_session_named_otherwise_than_by_its_zxid_is_not_older_than_itself() -> None:
    """ZooKeeper's own session ids are no zxids, and greater than any."""
    ops = [
        Op(0, 0, 0, "invoke", "exists", "/a"),
        Op(1, 5, 0, "ok", "exists", None, session="0x10000a3b4c50000", seq=1, position=1 << 32 | 2),
    ]
    assert judge(History(ops)).verdict == "valid"


@pytest.mark.parametrize("session", ["0x2", UNSET])
def test_a_process_whose_session_is_not_told_may_have_gone_on_with_another(session: Any) -> None:
    """It is its own session only where no answer names any."""
    ops = [
        Op(0, 0, 0, "invoke", "exists", "/a"),
        Op(1, 5, 0, "ok", "exists", None, position=9),
        Op(2, 6, 0, "invoke", "exists", "/a"),
        Op(3, 7, 0, "ok", "exists", None, position=7),
        Op(4, 8, 1, "invoke", "exists", "/a"),
        Op(5, 9, 1, "ok", "exists", None, position=9, session=session),
    ]
    assert judge(History(ops)).verdict == ("invalid" if session is UNSET else "valid")


@pytest.mark.parametrize("position", [1, UNSET])
@pytest.mark.parametrize(
    ("f", "path", "type_", "answer", "verdict"),
    [
        ("exists", "/", "ok", {"ephemeralOwner": 0}, "valid"),
        ("exists", "/", "ok", {"ephemeralOwner": "0x7"}, "invalid"),
        ("exists", "/a", "fail", "no-node", "valid"),
        ("exists", "/", "fail", "no-node", "invalid"),
        ("getData", "/a", "fail", "bad-version", "invalid"),
    ],
)
def test_an_answer_means_the_same_with_a_zxid_and_without(
    position: Any, f: str, path: str, type_: str, answer: Any, verdict: str
) -> None:
    told = {"value" if type_ == "ok" else "error": answer}
    ops = [Op(0, 0, 0, "invoke", f, path), Op(1, 5, 0, type_, f, position=position, **told)]
    assert judge(History(ops)).verdict == verdict


LINES = {
    "unknown operation": (Op(0, 0, 0, "invoke", "fly", 1), "fly is no request"),
    "a version too few": (
        Op(0, 0, 0, "invoke", "setData", ["/a", 1]),
        "setData takes [path, data, version], version -1 for any, not [",
    ),
    "a zxid in words": (
        Op(0, 0, 0, "invoke", "exists", "/a", position="0x100000002"),
        "position is the zxid as a whole number",
    ),
}


@pytest.mark.parametrize("case", LINES)
def test_what_is_missing_is_named_with_its_line(case: str, tmp_path: Path) -> None:
    op, expected = LINES[case]
    lines = [op] if op.position is UNSET else [replace(op, position=UNSET), replace(op, type="ok")]
    with pytest.raises(HistoryError) as raised:
        ask_for_fields(History(lines), tmp_path / "h.jsonl")
    assert str(raised.value).startswith(f"{tmp_path / 'h.jsonl'}:{len(lines)}: {expected}")


def test_a_log_line_without_its_term_is_named(tmp_path: Path) -> None:
    history = Service(3).run(30)
    log = [dict(line) for line in history.dumps["n2"].log]
    del log[4]["term"]
    broken = History(history.ops, dumps={**history.dumps, "n2": Dump(log, None, "")})
    with pytest.raises(HistoryError, match=r"n2/log\.jsonl:5: no term: an entry of the log has "):
        ask_for_fields(broken, tmp_path / "history.jsonl")


def test_logs_of_a_folder_need_no_more_than_their_lines(tmp_path: Path) -> None:
    """Beside history.jsonl: <node>/log.jsonl, which is all that others have of a node."""
    from msgspec.json import Encoder

    history = Service(3).run(60)
    dump_jsonl(history.ops, tmp_path / "history.jsonl")
    for node, dump in history.dumps.items():
        (tmp_path / node).mkdir()
        (tmp_path / node / "log.jsonl").write_bytes(Encoder().encode_lines(dump.log))
    found = load(tmp_path)
    told: list[Any] = found.dumps["n1"].log
    assert [line["index"] for line in told] == list(range(1, len(told) + 1))
    data = judge(found).data
    assert data["not_judged"].keys().isdisjoint({"Z7", "Z8", "Z9"})


@pytest.mark.parametrize("code", ["bad-version", "node-exists"])
@pytest.mark.parametrize(("seen", "verdict"), [(2, "valid"), (3, "invalid")])
def test_a_cas_that_lost_a_race_did_nothing(code: str, seen: int, verdict: str) -> None:
    """Apache ZooKeeper gives the refusal a zxid, and shows no log that has the version."""
    ops = [
        Op(0, 0, 0, "invoke", "cas", [None, 3], key=1),
        Op(1, 1, 1, "invoke", "write", 2, key=1),
        Op(2, 2, 1, "ok", "write", 2, key=1, position=7),
        Op(3, 3, 0, "fail", "cas", [None, 3], code, key=1, position=8),
        Op(4, 4, 0, "invoke", "read", None, key=1),
        Op(5, 5, 0, "ok", "read", seen, key=1, position=8),
    ]
    assert judge(History(ops)).verdict == verdict
