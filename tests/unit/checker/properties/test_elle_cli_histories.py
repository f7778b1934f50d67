"""Tests of `weaklink check --model WORKLOAD` on histories from elle-cli's test suite."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.cli.main import main
from weaklink.harness.results.history_loader import load

LONG_FORK = """[{:type :invoke, :f :read, :value [[:r 0 nil] [:r 1 nil] [:r 2 nil]]},
{:type :ok, :f :read, :value [[:r 0 1] [:r 1 1] [:r 2 nil]]},
{:type :invoke, :f :read, :value [[:r 2 nil] [:r 0 nil] [:r 1 nil]]},
{:type :ok, :f :read, :value [[:r 2 1]   [:r 0 1]   [:r 1 nil]]}]
"""
COMMENTS = """{:index 1, :type :invoke :f :read   :value nil}
{:index 2, :type :invoke :f :write  :value 425}
{:index 3, :type :ok     :f :write  :value 425}
{:index 4, :type :invoke :f :write  :value 430}
{:index 5, :type :ok     :f :write  :value 430}
{:index 6, :type :ok     :f :read   :value #{2 10 15 20 422
                                           430}}
"""
# Elements are added as [key element] but read without their key. Jepsen also reports them as lost.
SET_FULL = """{:type :invoke, :f :add, :value [0 7], :process 0}
{:type :ok, :f :add, :value [0 7], :process 0}
{:type :invoke, :f :read, :value [0 nil], :process 0}
{:type :ok, :f :read, :value [0 7 8], :process 0}
"""
BANK = """[{"type":"invoke","f":"read","process":0,"time":11142323154,"index":0},
{"type":"ok","f":"read","process":0,"time":11245205834,"value":{"0":100,"7":0},"index":1},
{"type":"invoke","f":"read","process":0,"time":11245930794,"index":2},
{"type":"ok","f":"read","process":0,"time":11341639707,"value":{"0":101,"7":-1},"index":3}]
"""


@pytest.mark.parametrize(
    ("model", "text", "exit_code", "message"),
    [
        ("long-fork", LONG_FORK, 1, "process 0 saw the write of key 2 and not that of key 1"),
        (
            "set-full",
            SET_FULL,
            1,
            "had added it before; the same read returned 0, 7, 8, which no client had added",
        ),
        ("comments", COMMENTS, 1, "process 0 read 430 without 425"),
        ("bank", BANK, 1, "process 0 read a negative balance: -1"),
        (
            "bank",
            BANK,
            1,
            "Note: the total is 100, as in the first read (set it explicitly with bank:100)",
        ),
        ('bank:{"negative": true}', BANK, 0, "valid"),
        ("jepsen:counter", BANK, 2, "line 2: expected an integer, not"),
        ("adya", BANK, 2, "this workload has no operation read; its operations are insert"),
        ("bank:much", BANK, 254, "'bank' does not accept 'much': the total must be an integer"),
        ("rw-register:snapshot", SET_FULL, 2, "line 1: add is not a transaction"),
        ("rw-register:snapshots", BANK, 254, "unknown level 'snapshots': did you mean"),
        ("bnk", BANK, 254, "did you mean 'bank'?"),
    ],
)
def test_check_command_reports_workload_verdicts(
    model: str,
    text: str,
    exit_code: int,
    message: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    (tmp_path / "history").write_text(text)
    assert main(["check", str(tmp_path / "history"), "--model", model]) == exit_code
    out, err = capsys.readouterr()
    assert message in out + err


@pytest.mark.slow
def test_plot_title_states_the_violation(tmp_path: Path) -> None:
    (tmp_path / "history").write_text(BANK)
    main(
        [
            "check",
            str(tmp_path / "history"),
            "--model",
            "bank",
            "--plot-dir",
            str(tmp_path / "plots"),
        ]
    )
    (page,) = tmp_path.rglob("report.html")
    assert "<title>A read of the accounts found a negative balance: -1" in page.read_text()


def test_workload_specific_fields_are_preserved(tmp_path: Path) -> None:
    rows = (
        "{'type': 'invoke', 'process': 0, 'f': 'read', 'value': null}",
        "{'type': 'ok', 'process': 0, 'f': 'read', 'value': 1, 'link': 'init'}",
    )
    path = tmp_path / "history"
    for text in ("\n".join(rows), f"[{', '.join(rows)}]", rows[1]):
        path.write_text(text.replace("'", '"'))
        assert load(path).details == {1: {"link": "init"}}
    path.write_text("{:type :ok :process 0 :f :read :value 1 :link :init}")
    assert load(path).details == {1: {"link": "init"}}


def test_completion_with_ambiguous_invocation_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    path.write_text("{:type :invoke :f :read}\n" * 2 + "{:type :ok :f :read :value 1}\n" * 2)
    with pytest.raises(Exception, match="3: this operation has no :process field"):
        load(path)
