"""Whether a replay has repeated its recorded request."""

from __future__ import annotations

import pytest

from weaklink.apps.sweep.effects.records import ChangeKind, TableChange, TableKey
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.session_spec import (
    CaseRecord,
    ClientReply,
    RecordedRequest,
    RequestId,
    RequestObservation,
    ScenarioRecording,
)
from weaklink.harness.base.durations import SECOND

FIRST = RequestId("command", "POST /speakers")
SECOND_REQUEST = RequestId("command", "POST /invitations")
QUEUED = TableKey("db", "mails", ChangeKind.INSERT)
SENT = TableKey("db", "mails", ChangeKind.UPDATE)
INVITED = TableKey("db", "invitations", ChangeKind.INSERT)
OK = ClientReply(200)


def make_run(name: RequestId, tables: list[TableKey], latency: int = 0) -> CaseRecord:
    effects = tuple(TableChange(key, 1) for key in tables)
    observed = RequestObservation(name, OK, effects, latency=latency)
    return CaseRecord("no fault", observed, retry=observed)


@pytest.mark.parametrize(
    ("has_job", "replayed", "matches"),
    [(True, [INVITED], True), (False, [INVITED], False), (True, [], False), (True, [SENT], False)],
)
def test_only_the_job_of_an_earlier_request_explains_a_missing_change(
    has_job: bool, replayed: list[TableKey], matches: bool
) -> None:
    requests = (
        RecordedRequest(FIRST, OK, (QUEUED,), checkpoint="request-1"),
        RecordedRequest(SECOND_REQUEST, OK, (INVITED, SENT), checkpoint="request-2"),
    )
    model = ScenarioModel(ScenarioRecording(requests=requests), ())
    model.learn(FIRST, [make_run(FIRST, [QUEUED], SECOND if has_job else 0)])
    mismatch = model.find_mismatch(SECOND_REQUEST, make_run(SECOND_REQUEST, replayed))
    assert (mismatch == "") == matches


def test_row_that_a_worker_deletes_again_need_not_be_an_effect() -> None:
    deleted = TableKey("db", "mails", ChangeKind.DELETE)
    recorded = RecordedRequest(FIRST, OK, (INVITED, QUEUED), (deleted,), checkpoint="request-1")
    model = ScenarioModel(ScenarioRecording(requests=(recorded,)), ())
    assert model.find_mismatch(FIRST, make_run(FIRST, [INVITED])) == ""
