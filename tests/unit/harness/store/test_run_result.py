"""What a failure is called: the same for the same failure, whatever the seed."""

from __future__ import annotations

import pytest

from weaklink.harness.store.run_result import Judged, headline, wrongs


def of(verdict: str, cause: str | None, expected: str = "valid", name: str = "linearizable") -> str:
    judged = {"stats": Judged("valid", "valid"), name: Judged(verdict, expected, cause)}
    return next(iter(wrongs(judged)), "")


READ = "read of key 5 by process 8 through n1 returned 260 at 6.067 s"
CRASH = "node n1 ended by itself (exit code 1); last lines of n1.log: \n  started\n  "
# The causes of a group are one failure, and no two groups are.
GROUPS = {
    "linearizable": [
        [
            f"{READ}, 129 ms after write 265 of key 5 by process 8 had been acknowledged; a kill",
            'read of key "a" by process 1 returned nothing at 4 ms, 1 us after a read of key 2 by '
            "process 3 through n2 had returned [..., 1, 2] (55) (and 2 more keys)",
        ],
        [f"{READ}, which nobody had written"],
        [f"{READ}, with 225 twice, which was appended once"],
        [
            f"{READ}, which only the failed cas by process 6 (busy) asked for",
            f"{READ}, which only the failed write by process 0 asked for",
        ],
        [
            "cas 3 -> 17 of key 4 by process 8 was refused, having seen 3, at 5 s",
            "cas nothing -> 1 of key 4 by process 8 was refused, having seen nothing, at 5 s",
        ],
    ],
    "transactions": [
        ["G0 (a lost write), so not read uncommitted: T1 appended 48 to 3 before T2 did 77"],
        ["G1a (aborted read), so not read committed: T1 read 6 (and 35 more anomalies)"],
    ],
    "set": [
        ["1 element is there more than once: [4]", "2 elements are there more than once: [4, 5]"],
        ["3 of 1,200 acknowledged elements are lost: [1, 2, 3]"],
        ["3 of 1,200 acknowledged elements are missing at n2: [1, 2, 3]"],
    ],
    "each job is done": [
        ["2 of 336 missing: job-a7, job-9, still after 30 s", "1 of 9 missing: ann, at 3 s"],
        ["1 found more than once: 7, at 3 s"],
        [
            'submit {"id": 4}: found queued, not done (2 of 9 in all), still after 30 s',
            'submit {"id": "x"}: found queued, not done, still after 30 s; kill n1 came',
        ],
        ['submit {"id": 4}: found failed, not done, still after 30 s'],
        ["found (5, 2), (6, 2), ..., at 3 s", "found ann, at 1 s"],
        ["nothing was found, at 3 s"],
    ],
    "invariants": [
        ["one vote a term: n1 forgot that it voted for n5 in term 1; the run was stopped there"],
        ["one vote a term: n1 voted for n2 and for n3 in term 7"],
        ["committed entry 3 is lost at n1", "committed entry 874 is lost at n2, n3, n4"],
        [
            "n1, tail of epoch 6, has lost committed entries 498 to 498",
            "n4, head of epoch 3, has lost committed entries 1 to 1,212",
        ],
        ["n1, tail of epoch 6, has not applied entry 3"],
        [
            "n3 has entry 3 (epoch 3; error 'missing') where its predecessor has entry 3 (epoch 3)",
            "n2 has entry 9 (epoch 1; request 5 of c9) where its predecessor has entry 9 (epoch 1)",
        ],
        ["n3 has entry 3 (epoch 3; error 'missing') that nobody sent"],
        [
            "two layouts: Layout(version=2, chains=(Config(epoch=2, chain=('n1', 'n2')),))",
            "two layouts: Layout(version=3, chains=(Config(epoch=2), Config(epoch=1)), out=())",
        ],
        [
            "n1 ended by itself with AssertionError in log.Log.put, line 48: a gap: 130 after 128",
            "n2 ended by itself with AssertionError in log.Log.put, line 51: a gap: 3 after 1",
        ],
        ["n1 ended by itself with AssertionError in log.Log.put, line 50: entry 3 is committed"],
    ],
    "nodes": [
        [f"{CRASH}KeyError: 'a'", f"{CRASH}slow disk\n  KeyError: 7"],
        [f"{CRASH}json.JSONDecodeError: Expecting value"],
        [f"{CRASH}panic: index 3 out of range\n  main.go:7", f"{CRASH}panic: index 9 out of range"],
        [f"{CRASH}ValueError: no\n  went on", CRASH],
    ],
}


@pytest.mark.parametrize("check", GROUPS)
def test_a_failure_has_one_name_and_another_failure_has_another(check: str) -> None:
    names = [{of("invalid", cause, name=check) for cause in group} for group in GROUPS[check]]
    assert [group for group in names if len(group) > 1] == []
    assert len(set().union(*names)) == len(names), names


def test_another_reason_check_or_verdict_is_another_failure() -> None:
    found = {
        of("invalid", "a read was stale"),
        of("invalid", "a write was lost"),
        of("unknown", "a read was stale"),
        of("invalid", "a read was stale", name="convergence"),
    }
    assert len(found) == 4


@pytest.mark.parametrize(
    ("cause", "name"),
    [
        ("safety: two leaders in one term", "safety: two leaders in one term"),
        (
            "one vote a term: n1 voted for n2 and for n3",
            "one vote a term: node voted for node and for node",
        ),
        ("n1: two leaders in term 7", "node: two leaders in term #"),
        ("a node's commit isn't monotonic", "a node's commit isn't monotonic"),
        ("TypeError: run returned 'x': expected ok", "TypeError: run returned #: expected ok"),
    ],
)
def test_two_broken_promises_are_two_failures(cause: str, name: str) -> None:
    assert of("invalid", cause, name="invariants") == f"invariants: {name}"


def test_what_is_as_expected_is_no_failure() -> None:
    assert of("invalid", "a read was stale", expected="invalid") == ""


def test_unknown_is_one_whatever_was_expected() -> None:
    assert of("unknown", "no kill", expected="unknown") == "linearizable not known: no kill"


@pytest.mark.parametrize("piece", ["[", "{", "'", '"', "1", "n1", " ", "a", "(", "(1", "1, ", "\n"])
def test_a_cause_may_end_in_a_log_of_long_lines(piece: str) -> None:
    cause = "node n1 ended by itself; last lines of n1.log: "
    assert of("invalid", cause + piece * 1_000_000) == of("invalid", cause) != ""


def test_a_broken_invariant_says_more_than_what_it_leaves_open() -> None:
    broken = {"invariants": Judged("invalid", "valid", "two leaders")}
    behind = {"convergence": Judged("unknown", "valid", "n1 has 2 of 7 log entries")}
    lost = {"set": Judged("invalid", "valid", "5 is lost")}
    assert wrongs(broken | behind | lost) == ("invariants: two leaders",)
    assert wrongs(lost | behind) == ("set: # is lost",)


def test_all_anomalies_are_named_once() -> None:
    judged = Judged("invalid", "valid", "5 is lost", anomalies=("5 is lost", "6 is lost", "7 came"))
    assert wrongs({"set": judged}) == ("set: # is lost", "set: # came")


def test_what_was_wrong_all_along_comes_before_what_was_at_the_end() -> None:
    behind, stale = (Judged("invalid", "valid", cause) for cause in ("n1 is behind", "it is old"))
    named = wrongs({"convergence": behind, "linearizable": stale})
    assert named == ("linearizable: it is old", "convergence: node is behind")


def test_what_held_against_expectation_says_less_than_what_did_not() -> None:
    held, stale = Judged("valid", "invalid"), Judged("invalid", "valid", "it is old")
    assert wrongs({"invariants": held}) == ("invariants: it is valid",)
    assert wrongs({"invariants": held, "linearizable": stale})[0] == "linearizable: it is old"


def test_what_happened_to_the_data_comes_before_what_a_node_says_of_it() -> None:
    said = Judged("invalid", "valid", "an assertion failed")
    lost = Judged("invalid", "valid", "3 of 9 missing", anomalies=("3 of 9 missing",))
    assert headline({"assertions": said, "each job is done": lost}) == "3 of 9 missing"
