"""The text, the page and the diagrams that show the findings of a sweep."""

from __future__ import annotations

from msgspec.structs import replace

from apps.tests.support.sweep_findings import (
    REQUEST,
    accept_results,
    make_case,
    make_report,
    make_result,
    missing,
)
from weaklink.apps.intercept.steps import Step, StepEffect, StepEvent, StepKind
from weaklink.apps.sweep.acceptance import AcceptedFindings
from weaklink.apps.sweep.effects.records import (
    ChangeKind,
    Deviation,
    DeviationKind,
    EffectOutcome,
    RowChange,
    TableChange,
    TableKey,
)
from weaklink.apps.sweep.findings import find_routine_tables, group_findings
from weaklink.apps.sweep.report.finding_text import LINE_WIDTH, RACE_NOTE
from weaklink.apps.sweep.report.request_diagram import build_diagram, list_arrows
from weaklink.apps.sweep.report.sweep_report import (
    SweepReport,
    format_text,
    list_junit_tests,
    render_page,
)
from weaklink.apps.sweep.result import CaseResult
from weaklink.apps.sweep.session_spec import (
    CaseKind,
    CaseRecord,
    ClientReply,
    RecordedRequest,
    RequestObservation,
    RequestSummary,
)


def exchange(label: str, kind: StepKind = StepKind.WRITE, status: str = "") -> list[StepEvent]:
    request = StepEvent(Step("api", "db", label), kind, 1)
    return [request, replace(request, is_reply=True, status=status)]


def observe(*exchanges: list[StepEvent]) -> RequestObservation:
    steps = tuple(event for events in exchanges for event in events)
    return RequestObservation(REQUEST, ClientReply(201), steps=steps)


def test_race_is_reported_at_the_held_request_instead_of_an_earlier_crash() -> None:
    failure = replace(make_result(code="oversold"), differences=())
    results = {make_case(0): failure, make_case(1, StepEffect.HOLD): failure}

    text = format_text(SweepReport([], group_findings(results, {}, AcceptedFindings())))
    assert "Fault: hold UPDATE t1" in text and RACE_NOTE in text
    assert RACE_NOTE not in format_text(make_report(failure))


def test_failure_and_its_difference_read_as_one_bug() -> None:
    lost = missing("orders")
    text = format_text(make_report(make_result(lost), make_result(lost, code="unpaid")))
    assert "FAILED, LOST  paid: unpaid" in text
    assert "Fault: crash api after it sends UPDATE t1 to db, and 1 more case" in text
    assert text.count("Reproduce") == 1 and str(lost) in text and "1 new finding;" in text


MAIL = replace(missing(""), key=TableKey("smtp", "MAIL", ChangeKind.CALL))


def make_half_done(done: Deviation, *undone: Deviation, outcome: str = "stuck") -> CaseResult:
    result = make_result(*undone, outcome=outcome)
    found = replace(result.differences[0], applied=(done.key,), unfinished=undone)
    return replace(result, differences=(found,))


def list_headlines(*results: CaseResult) -> list[str]:
    return [
        line for line in format_text(make_report(*results)).splitlines()[1:] if line[:1].isupper()
    ]


def test_faults_in_one_sequence_of_writes_are_one_finding_that_leads_with_the_harm() -> None:
    orders = missing("orders")
    assert list_headlines(
        make_half_done(orders, MAIL),
        make_half_done(orders, missing("lines"), MAIL),
        make_half_done(orders, missing("lines"), MAIL, outcome="partial"),
    ) == ["STUCK, PARTIAL  stored orders, but never sent mail and never stored lines"]


def test_headline_of_a_half_done_request_ends_with_what_its_retry_repeated() -> None:
    second_order = replace(missing("orders"), kind=DeviationKind.SURPLUS)
    result = make_half_done(second_order, MAIL, outcome="leftovers")
    found = replace(result.differences[0], deviations=(second_order,))
    assert list_headlines(replace(result, differences=(found,))) == [
        "LEFTOVERS  stored orders, but never sent mail; the retry again stored orders"
    ]


def test_each_request_to_one_url_has_its_normal_effects_shown() -> None:
    first = RequestSummary("POST /rpc", ("+1 sessions",), (), (), True, "POST /rpc")
    second = replace(first, normal=("+1 users",), title="POST /rpc #2")
    text = format_text(make_report()._replace(requests=[first, second]))
    assert "POST /rpc normally: +1 sessions\nPOST /rpc #2 normally: +1 users" in text


def test_different_causes_with_one_outcome_are_separate_findings() -> None:
    assert list_headlines(
        make_half_done(MAIL, missing("orders"), missing("lines")),
        make_half_done(missing("orders"), missing("lines")),
        make_half_done(missing("orders"), missing("feed")),
    ) == [
        "STUCK  sent mail, but never stored orders and never stored lines",
        "STUCK  stored orders, but never stored lines",
        "STUCK  stored orders, but never stored feed",
    ]


def test_double_submit_is_a_separate_finding_with_both_replies() -> None:
    crash = make_result(MAIL)
    found = replace(crash.differences[0], is_double_submit=True)
    record = CaseRecord(
        "", observe(), kind=CaseKind.DOUBLE_SUBMIT, other_replies=(ClientReply(409),)
    )
    report = make_report(crash, replace(crash, differences=(found,), record=record))
    assert len(report.findings) == 2
    assert "<b>201</b>. The other request got 409." in render_page("shop", report)


def test_table_that_nearly_every_request_writes_ranks_last() -> None:
    requests = [
        RecordedRequest(
            replace(REQUEST, label=tables),
            ClientReply(),
            tuple(missing(table).key for table in tables),
        )
        for tables in ("ab", "ac", "ad", "b")
    ]
    results = {
        make_case(0): make_result(missing("a")),
        make_case(1): make_result(missing("b"), outcome="partial"),
    }
    findings = group_findings(results, {}, AcceptedFindings(), find_routine_tables(requests))
    assert [finding.outcome for finding in findings] == ["partial", "lost"]


def test_findings_of_a_large_request_fit_on_one_screen() -> None:
    tables = tuple(f"table_with_a_long_name_{i}" for i in range(20))
    report = make_report(
        *(
            make_result(*map(missing, tables), outcome=outcome)
            for outcome in list(EffectOutcome) * 5
        )
    )
    report = report._replace(requests=[RequestSummary(REQUEST.label, tables, tables, tables, True)])

    lines = format_text(report).splitlines()
    assert len(lines) <= 34 and max(map(len, lines)) <= LINE_WIDTH
    assert lines[3].startswith("DOUBLED")
    page = render_page("shop", report)
    assert (
        all(case.description in page for case in report.cases) and str(missing(tables[-1])) in page
    )


def test_junit_skips_only_the_cases_whose_findings_are_all_accepted() -> None:
    known = make_result(missing("audit"))
    worse = make_result(missing("audit"), missing("orders"))
    failed = make_result(missing("audit"), code="unpaid")
    report = make_report(known, worse, failed, accepted=accept_results(known))
    assert [test.tag for test in list_junit_tests(report)] == ["skipped", "failure", "failure"]
    assert f"Beyond what is accepted: {missing('orders')}" in format_text(report)


def test_diagram_omits_reads_and_repetitions_but_keeps_errors() -> None:
    reads = [exchange(f"SELECT {i}", StepKind.READ) for i in range(50)]
    poll = [exchange("POP")[0], exchange("POP returning nothing", StepKind.READ)[1]]
    loop = (exchange("UPDATE a") + exchange("UPDATE b")) * 30
    arrows = list_arrows(observe(*reads, poll, exchange("SELECT x", StepKind.READ, "40001"), loop))
    labels = ["SELECT x", "error 40001 to SELECT x", "UPDATE a (30 times)", "UPDATE b (30 times)"]
    assert [arrow.label for arrow in arrows] == labels and len(arrows[0].preceding) == 51


def test_diagram_aligns_steps_and_folds_those_that_agree() -> None:
    writes = [exchange(f"UPDATE {i}") for i in range(100)]
    diagram = build_diagram(observe(*writes), observe(*writes[:50], *writes[49:-1]))
    shown = [row for section in diagram.sections if not section.summary for row in section.rows]
    different = [[arrow and arrow.label for arrow in row[:2]] for row in shown if row.is_different]
    assert different == [[None, "UPDATE 49"], ["UPDATE 99", None]] and len(shown) < 20


def test_page_escapes_everything_that_the_system_wrote() -> None:
    text = '"><script>'
    change = TableChange(missing(text).key, 1, (RowChange({text: text}, {text: text}, text),))
    event = StepEvent(Step(text, text, text), StepKind.READ, 1, site=text)
    steps = event, replace(event, status=text)
    seen = RequestObservation(REQUEST, ClientReply(500, text), (change,), steps=steps)
    record = CaseRecord(text, seen, retry=seen, failed_probes=(seen,))
    result = replace(make_result(missing(text), request=text), record=record, directory=text)

    page = render_page(text, make_report(result, accepted=accept_results(result, reason=text)))
    assert "<script>" not in page and page.count('class="diagram"') == 3
