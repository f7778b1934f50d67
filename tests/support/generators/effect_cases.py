"""Run a generated application with a fault, and record both the observations and the truth."""

from __future__ import annotations

from random import Random

from msgspec.structs import replace

from tests.support.generators.effect_applications import (
    AppliedWrite,
    ModelApplication,
    Verb,
    Write,
    generate_writes,
)
from tests.support.oracles import effect_outcomes as model
from tests.support.oracles.effect_outcomes import Reply
from weaklink.harness.contracts.effects import EffectOutcome, Effects
from weaklink.harness.contracts.scenarios import (
    CaseRecord,
    ClientReply,
    RequestId,
    RequestObservation,
)

REQUEST = RequestId("script", "POST /orders")


class GeneratedEffectCase:
    """A survey and one case of a random application.

    Attributes:
        outcome: The model's outcome for the faulted request, like `probe_outcome` for the probes.
        ingredients: Names for what occurs in the case.
    """

    def __init__(self, seed: int) -> None:
        self._rng = rng = Random(seed)
        self._writes = generate_writes(rng)
        self._application = ModelApplication(rng, self._writes)
        self._request = 0
        self._is_repeatable = rng.random() < 0.4
        self._log: list[AppliedWrite] = []  # The writes since the snapshot.
        self._delayed: list[AppliedWrite] = []
        self.ingredients = _list_ingredients(self._writes)
        self.samples = [self._sample(logged_rows) for logged_rows in range(rng.randint(3, 4))]
        self._application.take_snapshot()
        self.background = [self._application.execute([], is_idle=True)]
        self._application.has_id_gaps = self._draw("ID gaps", 0.5)
        self.outcome: EffectOutcome | None = None
        self.probe_outcome: EffectOutcome | None = None
        self.record = self._run_probes(self._run_faulted_request())
        self.ingredients |= self._application.alterations

    def _draw(self, ingredient: str, probability: float) -> bool:
        occurs = self._rng.random() < probability
        if occurs:
            self.ingredients.add(ingredient)
        return occurs

    def _start_request(self) -> list[AppliedWrite]:
        self._application.take_snapshot()
        self._application.request = self._request = self._request + 1
        self._log = []
        return [AppliedWrite(write, self._request) for write in self._writes]

    def _execute(self, writes: list[AppliedWrite], logged_rows: int) -> Effects:
        self._log += writes
        noise = [AppliedWrite(Write(Verb.INSERT, "log"), self._request)] * logged_rows
        return self._application.execute(writes + noise)

    def _sample(self, logged_rows: int) -> Effects:
        return self._execute(self._start_request(), logged_rows)

    def _observe(self, writes: list[AppliedWrite], reply: Reply) -> RequestObservation:
        effects = self._execute(writes, self._rng.randrange(5))
        response = ClientReply(self._rng.choice(reply.value))
        return RequestObservation(REQUEST, response, effects, is_repeatable=self._is_repeatable)

    def _summarize(self) -> model.Truth:
        return model.summarize_writes(self._writes, self._log)

    def _inject_fault(self, normal: list[AppliedWrite]) -> list[AppliedWrite]:
        rng, writes = self._rng, list(normal)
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
        writes, self._delayed = self._delayed, []
        return writes

    def _run_faulted_request(self) -> CaseRecord:
        rng, normal, retry = self._rng, self._start_request(), None
        [reply] = rng.choices(list(Reply), [6, 10, 3, 1])
        faulted = self._observe(self._inject_fault(normal), reply)
        first = self._summarize()
        self.outcome = model.predict_attempt(first, reply)
        outstanding = self._list_outstanding(normal)
        # A queue delivers the rest of the request later, or else one of its writes again.
        self._delayed = outstanding or rng.sample(normal, rng.randint(0, 1))
        is_observable = any(map(model.is_visible, self._writes))
        if is_observable and model.is_retried(first, reply, is_repeatable=self._is_repeatable):
            [reply] = rng.choices(list(Reply), [6, 1, 2, 1])
            writes = rng.choice([normal, outstanding, outstanding, [], self._inject_fault(normal)])
            retry = self._observe(self._deliver_delayed("late in retry") + writes, reply)
            if reply is not Reply.DENIED:
                self.outcome = model.predict_retry(
                    first, self._summarize(), reply, is_repeatable=self._is_repeatable
                )
            self.ingredients.add("retry with a difference" if self.outcome else "retry passes")
        return CaseRecord("case", "a fault", faulted, retry=retry)

    def _run_probes(self, record: CaseRecord) -> CaseRecord:
        was_incomplete = model.Truth.SKIPPED in self._summarize()
        # Setting a status again has no effect.
        assigned = {entry.write for entry in self._log if entry.write.verb is Verb.ASSIGN}
        self._delayed = [entry for entry in self._delayed if entry.write not in assigned]
        failed: list[RequestObservation] = []
        while len(failed) < 3:
            writes, reply = self._start_request(), Reply.SUCCESS
            if self._draw("faulty probe", 0.6 if failed else 0.25):
                writes = self._inject_fault(writes)
                reply = self._rng.choice([Reply.SUCCESS, Reply.ERROR])
            else:
                writes += self._deliver_delayed("late in probe")
            probe, truth = self._observe(writes, reply), self._summarize()
            if reply is Reply.SUCCESS:
                if not model.predict_probe(truth, may_catch_up=False):
                    record = replace(record, probe_effects=probe.effects)
                    return replace(record, failed_probes=tuple(failed), has_recovered=True)
                outcome = model.predict_probe(truth, may_catch_up=was_incomplete or bool(failed))
                self.probe_outcome = self.probe_outcome or outcome
            failed.append(probe)
        self.probe_outcome = EffectOutcome.NOT_RECOVERED
        return replace(record, failed_probes=tuple(failed), has_recovered=False)


def _list_ingredients(writes: list[Write]) -> set[str]:
    names = {str(value) for write in writes for value in (write.verb, write.traffic)}
    for write in filter(model.is_visible, writes):
        if write.verb is Verb.INSERT:
            names.add("random ID" if write.has_random_id else "sequential ID")
        if write.verb is Verb.ADD:
            names.add("transfer" if write.label == "second" else type(write.amount).__name__)
    return names
