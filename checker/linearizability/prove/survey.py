"""Explain each distinct kind of violation among the invalid keys of a history.

A proof is too costly to find for thousands of keys. So the first few keys get one, and any other
only if its claim is of a new kind. In episodes on registers, a key can also have more to show than
its first violation: a lost write, and whatever remains wrong without its ordinary reads.

A finding's detail `caused_by` is the code of a violation from which it may merely follow.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Sequence
from itertools import chain, islice, takewhile, zip_longest
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.base.violation import put_distinct_first
from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.portfolio import KeyVerdict, decide_bounded
from weaklink.checker.linearizability.encode.operations import OperationTable, as_op_table
from weaklink.checker.linearizability.prove.claims import RECHECK_SLICES, state_claim
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.provers import ExplainedKey
from weaklink.checker.linearizability.prove.register_index import RegisterIndex
from weaklink.checker.models.base import Model
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.symptoms import CAUSE_FIELD
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.service_check import STAGE_F
from weaklink.nemesis.recorded.episodes import EPISODE_START_F

if TYPE_CHECKING:
    from weaklink.checker.linearizability.prove.causes import CauseFinder

FIRST_EXPLAINED_KEYS = 5  # These get a proof even if it is a repetition.
# A claim takes about a millisecond. Keys that look different take turns, so a rare kind gets one.
MAX_CLAIMS = 200
MAX_FURTHER_PROOFS = 12  # More than the kinds of violation that any bundled model has.
_REGISTER_MODELS = ("register", "cas-register")

InvalidKey = tuple[Any, OperationTable, KeyVerdict]


class _Suspect(Struct, frozen=True):
    """A violation that may get a proof. `index` has all operations of its key, if a register."""

    key: Any
    violation: KeyViolation
    index: RegisterIndex | None


class ViolationSurvey:
    """The proofs of a history's violations, in which each kind comes before any repetition.

    Args:
        history: The history.
        model: The model that it violates.
        invalid_keys: The invalid keys, in the order of their first violations.
        budget: Once it is used up, no further kinds are sought.
    """

    def __init__(
        self,
        history: History,
        model: Model,
        invalid_keys: Sequence[InvalidKey],
        budget: CheckBudget,
    ) -> None:
        self._history = history
        self._budget = budget
        # The history of another tool does not say when its system was at rest. Without episodes,
        # it is chance whether a loss lasts until the end, so one bug would get two signatures.
        self._has_episodes = all(map(history.observations, (STAGE_F, EPISODE_START_F)))
        suspects = [
            self._make_suspect(key, KeyViolation(history, model, ops, verdict, budget))
            for key, ops, verdict in invalid_keys
        ]
        self._loss: Anomaly | None = None
        self._causes: CauseFinder | None = None
        self._examine_registers(suspects)
        self._explained: list[ExplainedKey] = []
        self._claimed_kinds: set[Hashable] = set()
        for suspect in suspects[:FIRST_EXPLAINED_KEYS]:
            self._explained.append(self._explain(suspect, self._find_cause(suspect)))
        others = chain(suspects[FIRST_EXPLAINED_KEYS:], self._iter_hidden_violations(suspects))
        self._explain_new_kinds(others)

    def list_anomalies(self) -> list[Anomaly]:
        """Return the anomalies, without their slower details."""
        return self._arrange(key.anomaly for key in self._list_drawn_keys())

    def list_detailed_anomalies(self, *, with_minimal_proof: bool) -> list[Anomaly]:
        """Return the anomalies in the same order, with the details of `ExplainedKey`."""
        keys = self._list_drawn_keys()
        return self._arrange(key.add_details(with_minimal_proof=with_minimal_proof) for key in keys)

    def list_consequences(self) -> list[Finding]:
        """Return the findings that the lost writes explain, which get no anomalies of their own.

        They keep the signatures under which such a run is known, or which its plan expects.
        """
        drawn_kinds = {key.finding.kind for key in self._list_drawn_keys()}
        findings: dict[Hashable, Finding] = {}
        for key in self._explained:
            if key.finding.kind not in drawn_kinds:
                findings.setdefault(key.finding.kind, key.finding)
        return list(findings.values())

    def _list_drawn_keys(self) -> list[ExplainedKey]:
        return [key for key in self._explained if not _follows_from_loss(key)]

    def _arrange(self, anomalies: Iterable[Anomaly]) -> list[Anomaly]:
        """Add the lost writes: first, if they explain the history's first violation."""
        ordered = list(anomalies)
        if self._loss:
            ordered.insert(0 if _follows_from_loss(self._explained[0]) else 1, self._loss)
        return put_distinct_first(ordered, lambda anomaly: anomaly.finding)

    def _make_suspect(self, key: Any, violation: KeyViolation) -> _Suspect:
        if not self._has_episodes or violation.model_name not in _REGISTER_MODELS:
            return _Suspect(key, violation, None)
        (initial,) = violation.model.initial()
        return _Suspect(key, violation, RegisterIndex(list(violation.ops), initial))

    def _examine_registers(self, suspects: Sequence[_Suspect]) -> None:
        registers = [(suspect.key, suspect.index) for suspect in suspects if suspect.index]
        if not registers:
            return
        # Only a run needs these, and they import how clients classify errors.
        from weaklink.checker.linearizability.prove.causes import CauseFinder
        from weaklink.checker.linearizability.prove.lost_write_proof import explain_losses
        from weaklink.checker.linearizability.prove.lost_writes import LossFinder

        finder = LossFinder(self._history)
        losses = [loss for key, index in registers if (loss := finder.find_loss(key, index))]
        if losses:
            self._loss = explain_losses(self._history, losses)
        indexes = [index for _, index in registers]
        self._causes = CauseFinder(self._history, indexes, finder, has_loss=bool(losses))

    def _find_cause(self, suspect: _Suspect) -> FindingCode | None:
        if self._causes is None or suspect.index is None:
            return None
        return self._causes.find_cause(suspect.violation, suspect.index)

    def _iter_hidden_violations(self, suspects: Sequence[_Suspect]) -> Iterator[_Suspect]:
        """Yield the violations that registers still have without the reads that may be stale."""
        for suspect in suspects:
            violation = suspect.violation
            index = suspect.index
            if index is None or violation.last_op.f != "read":
                continue
            ops = [
                op for op in index.ops if op.f != "read" or not index.has_source(op.result, op.ret)
            ]
            if all(op.f == "write" for op in ops):
                continue
            table = as_op_table(ops)
            verdict, _ = decide_bounded(violation.model, table, RECHECK_SLICES)
            if verdict and not verdict.valid:
                model = violation.general_model
                hidden = KeyViolation(self._history, model, table, verdict, self._budget)
                yield _Suspect(suspect.key, hidden, index)
            if self._budget.exceeded_limit():
                return

    def _explain_new_kinds(self, suspects: Iterable[_Suspect]) -> None:
        affordable = takewhile(lambda _: not self._budget.exceeded_limit(), suspects)
        with_causes = [(suspect, self._find_cause(suspect)) for suspect in affordable]
        groups = group_by(with_causes, lambda pair: _describe_looks(*pair)).values()
        in_turns = filter(None, chain.from_iterable(zip_longest(*groups)))
        proof_count = 0
        for suspect, cause in islice(in_turns, MAX_CLAIMS):
            if proof_count == MAX_FURTHER_PROOFS or self._budget.exceeded_limit():
                return
            kind = _describe_looks(suspect, cause), state_claim(suspect.violation).code
            if kind in self._claimed_kinds:
                continue
            self._claimed_kinds.add(kind)
            proof_count += 1
            explained = self._explain(suspect, cause)
            if _identify(explained) not in map(_identify, self._explained):
                self._explained.append(explained)

    def _explain(self, suspect: _Suspect, cause: FindingCode | None) -> ExplainedKey:
        explained = ExplainedKey(suspect.key, suspect.violation)
        finding = explained.finding
        if cause and finding.code != cause:
            finding = replace(finding, details=finding.details | {CAUSE_FIELD: cause.value})
            explained.anomaly = replace(explained.anomaly, finding=finding)
        return explained


def _describe_looks(suspect: _Suspect, cause: FindingCode | None) -> Hashable:
    """Return what is known about the kind of a violation before its claim."""
    violation = suspect.violation
    return violation.model_name, violation.verdict.algorithm, violation.last_op.f, cause


def _identify(key: ExplainedKey) -> Hashable:
    return key.finding.kind, key.finding.details.get(CAUSE_FIELD)


def _follows_from_loss(key: ExplainedKey) -> bool:
    return key.finding.details.get(CAUSE_FIELD) == FindingCode.LOST_WRITE
