"""Run a generated application with a fault, and record both the observations and the truth."""

from __future__ import annotations

from random import Random

from msgspec.structs import replace

from apps.tests.support.generators.effect_applications import (
    RECORDED_REQUEST,
    AppliedWrite,
    ModelApplication,
    Traffic,
    Verb,
    Write,
    generate_writes,
)
from apps.tests.support.oracles import effect_outcomes as model
from apps.tests.support.oracles.effect_outcomes import Reply, SecondRequest
from weaklink.apps.sweep.effects.records import EffectOutcome
from weaklink.apps.sweep.session_spec import (
    CaseKind,
    CaseRecord,
    ClientReply,
    ControlSpec,
    RequestId,
    RequestObservation,
)

REQUEST = RequestId("script", "POST /orders")
_START_UP_WRITE = AppliedWrite(Write(Verb.INSERT, "starts"), 0)
_LOGIN_REDIRECT = 302


class GeneratedEffectCase:
    """The reference runs and one case of a random application.

    Attributes:
        outcome: The model's outcome for the faulted request, like `probe_outcome` for the probes.
        ingredients: Names for what occurs in the case.
    """

    def __init__(self, seed: int, kind: CaseKind | None = None) -> None:
        self._rng = rng = Random(seed)
        self._writes = generate_writes(rng)
        self._is_repeatable = rng.random() < 0.4
        self._second = rng.choice(list(SecondRequest))
        self._second_status = 409 if self._second is SecondRequest.REFUSED else 201
        self._log: list[AppliedWrite] = []  # The writes since the snapshot.
        self._delayed: list[AppliedWrite] = []
        kind = kind or rng.choices(list(CaseKind), [8, 3, 1])[0]
        self.ingredients = {*_list_ingredients(self._writes), str(self._second)}
        self._has_probes = all(map(_is_recognized_in_probe, self._writes)) and rng.random() < 0.8
        self._has_restart = kind is CaseKind.SINGLE and self._draw("restart", 0.3)
        self._loses_session = self._has_restart and self._draw("lost session", 0.2)
        self.references = [self._run_reference(number) for number in range(3)]
        self._start_run()
        self.background = [self._application.execute([], is_idle=True)]

        self.outcome: EffectOutcome | None = None
        self.probe_outcome: EffectOutcome | None = None
        normal = self._start_run(has_id_gaps=self._draw("ID gaps", 0.5))
        if kind is CaseKind.DOUBLE_SUBMIT:
            self.record = self._run_double_submit(normal)
        elif kind is CaseKind.BACKLOG:
            self.record = self._run_backlog(normal)
        else:
            self.record = self._run_probes(self._run_faulted_request(normal))
        self.ingredients |= self._application.alterations

    def run_control(self, spec: ControlSpec) -> CaseRecord:
        """Return the record of a run without a fault in the request."""
        normal = self._start_run()
        if spec.restarted:
            self._application.execute([_START_UP_WRITE])
        first = self._send(normal, 201) if spec.sends_first else self._send([], 0)
        if spec.restarted and self._loses_session:
            second = self._send([], _LOGIN_REDIRECT)
        elif spec.sends_first:
            second = self._send(self._list_second_writes(normal), self._second_status)
        else:
            second = self._send(normal, 201)
        return CaseRecord("no fault", first, retry=second)

    def _run_reference(self, number: int) -> CaseRecord:
        normal = self._start_run(has_id_gaps=number == 2)
        first = self._send(normal, 201, number)
        second = self._send(self._list_second_writes(normal), self._second_status, number)
        probe = self._send(self._start_request(), 201) if self._has_probes else None
        return CaseRecord("no fault", first, retry=second, probe=probe)

    def _list_second_writes(self, normal: list[AppliedWrite]) -> list[AppliedWrite]:
        return normal if self._second is SecondRequest.APPLIED else []

    def _start_run(self, *, has_id_gaps: bool = False) -> list[AppliedWrite]:
        self._application = ModelApplication(self._rng, self._writes, has_id_gaps=has_id_gaps)
        self._request = RECORDED_REQUEST - 1
        return self._start_request()

    def _draw(self, ingredient: str, probability: float) -> bool:
        occurs = self._rng.random() < probability
        if occurs:
            self.ingredients.add(ingredient)
        return occurs

    def _start_request(self) -> list[AppliedWrite]:
        self._application.take_snapshot()
        self._request += 1
        self._log = []
        return [AppliedWrite(write, self._request) for write in self._writes]

    def _send(
        self, writes: list[AppliedWrite], status: int, logged_rows: int = 1
    ) -> RequestObservation:
        self._log += writes
        noise = [AppliedWrite(Write(Verb.INSERT, "log"), self._request)] * logged_rows
        effects = self._application.execute(writes + noise)
        reply = ClientReply(status)
        return RequestObservation(REQUEST, reply, effects, is_repeatable=self._is_repeatable)

    def _observe(self, writes: list[AppliedWrite], reply: Reply) -> RequestObservation:
        return self._send(writes, self._rng.choice(reply.value), self._rng.randrange(5))

    def _summarize(self) -> model.Truth:
        return model.summarize_writes(
            self._writes, self._log, is_probe=self._request != RECORDED_REQUEST
        )

    def _inject_fault(self, normal: list[AppliedWrite]) -> list[AppliedWrite]:
        rng = self._rng
        writes = list(normal)
        if self._draw("aborted", 0.35):
            del writes[rng.randrange(len(writes)) :]
        if writes and self._draw("skipped", 0.2):
            writes.remove(rng.choice(writes))
        alterable = [w for w in writes if w.write.verb in (Verb.INSERT, Verb.CALL, Verb.ASSIGN)]
        if alterable and self._draw("altered", 0.25):
            victim = rng.choice(alterable)
            writes[writes.index(victim)] = replace(victim, is_altered=True)
        if writes and self._draw("repeated", 0.15):
            writes += rng.sample(writes, rng.randint(1, len(writes)))
        if self._draw("foreign write", 0.15):
            writes.append(AppliedWrite(Write(rng.choice(list(Verb)), "errors"), self._request))
        return writes

    def _list_outstanding(self, normal: list[AppliedWrite]) -> list[AppliedWrite]:
        executed = {entry.write for entry in self._log}
        return [entry for entry in normal if entry.write not in executed]

    def _deliver_delayed(self, ingredient: str) -> list[AppliedWrite]:
        if not self._delayed or not self._draw(ingredient, 0.4):
            return []
        writes = self._delayed
        self._delayed = []
        return writes

    def _drop_or_add_write(self, writes: list[AppliedWrite]) -> list[AppliedWrite]:
        extra = AppliedWrite(self._rng.choice(self._writes), self._request)
        return self._rng.choice([writes, writes[1:], [*writes, extra]])

    def _run_faulted_request(self, normal: list[AppliedWrite]) -> CaseRecord:
        rng = self._rng
        if self._has_restart:
            self._application.execute([_START_UP_WRITE])
        [reply] = rng.choices(list(Reply), [6, 10, 3, 1])
        faulted = self._observe(self._inject_fault(normal), reply)
        record = CaseRecord("a fault", faulted, restarted=("api1",) if self._has_restart else ())
        first = self._summarize()
        self.outcome = model.predict_attempt(first, reply)
        # A queue delivers the rest of the request later, or else one of its writes again.
        self._delayed = self._list_outstanding(normal) or rng.sample(normal, rng.randint(0, 1))
        if self.outcome not in (None, EffectOutcome.PARTIAL, EffectOutcome.EXTRA):
            return record
        if self._loses_session:
            return replace(record, retry=self._send([], _LOGIN_REDIRECT))
        if model.is_complete(first):
            return replace(record, retry=self._send_second_request(normal))
        return replace(record, retry=self._retry(normal))

    def _retry(self, normal: list[AppliedWrite]) -> RequestObservation:
        outstanding = self._list_outstanding(normal)
        [reply] = self._rng.choices(list(Reply), [6, 1, 2, 1])
        writes = self._rng.choice(
            [normal, outstanding, outstanding, [], self._inject_fault(normal)]
        )
        retry = self._observe(self._deliver_delayed("late in retry") + writes, reply)
        self.outcome = model.predict_retry(
            self.outcome,
            self._summarize(),
            reply,
            is_repeatable=self._is_repeatable,
            is_usual_refusal=reply is Reply.REJECTED and retry.reply.status == self._second_status,
        )
        self.ingredients.add(f"retry {self.outcome or 'pass'}")
        return retry

    def _send_second_request(self, normal: list[AppliedWrite]) -> RequestObservation:
        if self._draw("second request fails", 0.1):
            self.outcome = EffectOutcome.NOT_RECOVERED
            return self._observe([], Reply.ERROR)
        writes = self._drop_or_add_write(self._list_second_writes(normal))
        second = self._send(writes, self._second_status)
        outcome = model.compare_with_two_in_turn(self._writes, self._log, self._second)
        self.outcome = outcome or self.outcome
        self.ingredients.add(f"second request {outcome or 'pass'}")
        return second

    def _run_double_submit(self, normal: list[AppliedWrite]) -> CaseRecord:
        statuses = self._rng.choices([201, 201, 409, 500], k=2)
        writes = self._drop_or_add_write(normal * self._rng.choice([0, 1, 1, 2, 2]))
        record = self._send_all(CaseKind.DOUBLE_SUBMIT, writes, statuses)
        successes = statuses.count(201)
        self.outcome = model.predict_double_submit(self._writes, self._log, self._second, successes)
        return record

    def _run_backlog(self, normal: list[AppliedWrite]) -> CaseRecord:
        statuses = [201, *self._rng.choices([201, 201, 503], k=4)]
        successes = statuses.count(201)
        writes = self._drop_or_add_write(normal * (successes + self._rng.randint(-1, 1)))
        record = self._send_all(CaseKind.BACKLOG, writes, statuses)
        if self._has_probes or self._second is SecondRequest.APPLIED:
            self.outcome = model.predict_backlog(self._writes, self._log, successes)
        return record

    def _send_all(
        self, kind: CaseKind, writes: list[AppliedWrite], statuses: list[int]
    ) -> CaseRecord:
        others = tuple(map(ClientReply, statuses[1:]))
        return CaseRecord(kind, self._send(writes, statuses[0]), kind=kind, other_replies=others)

    def _run_probes(self, record: CaseRecord) -> CaseRecord:
        if not self._has_probes:
            return record
        may_catch_up = bool(self.outcome) or not model.is_complete(self._summarize())
        # Setting a status again has no effect.
        assigned = {entry.write for entry in self._log if entry.write.verb is Verb.ASSIGN}
        self._delayed = [entry for entry in self._delayed if entry.write not in assigned]
        failed: list[RequestObservation] = []
        while len(failed) < 3:
            writes = self._start_request()
            reply = Reply.SUCCESS
            if self._draw("faulty probe", 0.6 if failed else 0.25):
                writes = self._inject_fault(writes)
                reply = self._rng.choice([Reply.SUCCESS, Reply.ERROR])
            elif writes[0].write.verb in (Verb.INSERT, Verb.CALL) and self._rng.random() < 0.2:
                writes[0] = replace(writes[0], is_altered=True)
            else:
                writes += self._deliver_delayed("late in probe")
            probe = self._observe(writes, reply)
            truth = self._summarize()
            if reply is Reply.SUCCESS:
                if not model.predict_probe(truth, may_catch_up=False):
                    return replace(record, failed_probes=tuple(failed), has_recovered=True)
                outcome = model.predict_probe(truth, may_catch_up=may_catch_up)
                self.probe_outcome = self.probe_outcome or outcome
            else:
                may_catch_up = True
            failed.append(probe)
        self.probe_outcome = EffectOutcome.NOT_RECOVERED
        return replace(record, failed_probes=tuple(failed), has_recovered=False)


def _is_recognized_in_probe(write: Write) -> bool:
    """Return False if each probe updates another row, as a background job does."""
    is_update = write.verb in (Verb.ADD, Verb.ASSIGN, Verb.TOUCH)
    return not is_update or write.has_fixed_row or write.traffic is not Traffic.OTHER_ROWS


def _list_ingredients(writes: list[Write]) -> set[str]:
    names = {str(value) for write in writes for value in (write.verb, write.traffic)}
    for write in filter(model.is_visible, writes):
        if write.verb is Verb.INSERT:
            names.add("random ID" if write.has_random_id else "sequential ID")
        if write.verb is Verb.ADD:
            names.add("transfer" if write.label == "second" else type(write.amount).__name__)
    return names
