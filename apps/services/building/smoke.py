"""Add the properties and the assertions of an application to a smoke run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from weaklink.apps.plan_sections import has_custom_operations
from weaklink.apps.services.building.workload_builder import (
    get_declared_operations,
    list_properties,
)
from weaklink.apps.services.checkers.evidence import DeclaredOperation
from weaklink.apps.services.checkers.operation_assertions import OperationAssertionChecker
from weaklink.apps.services.properties.syntax import QueryProperty
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history.op import FAIL, INFO
from weaklink.harness.results.outcomes import EVIDENCE_CHECK
from weaklink.harness.run.smoke import SmokeChecker, SmokeStep, attach_traces, convert_check_result


class ApplicationSmokeChecker(SmokeChecker):
    """Also shows each property, and the questions that the checkers of a full run would ask."""

    def list_operations(self, *, is_complete: bool) -> list[SmokeStep]:
        declared = get_declared_operations(self._built)
        return [
            _apply_declaration(step, declared[step.name])
            if step.kind == "operation" and step.name in declared
            else step
            for step in super().list_operations(is_complete=is_complete)
        ]

    def check(self, operations: Sequence[SmokeStep]) -> list[SmokeStep]:
        dependencies = {
            prop.name: (name,)
            for prop in list_properties(self._built)
            if isinstance(prop, QueryProperty) and (name := prop.for_each or prop.counted_operation)
        }
        return [
            replace(step, dependencies=dependencies.get(step.name, ()))
            if step.kind == "property"
            else step
            for step in self._list_steps(operations)
        ]

    def _list_operation_names(self) -> Sequence[str]:
        return list(get_declared_operations(self._built))  # In the order of their definitions.

    def _find_evaluated_properties(self) -> dict[str, SmokeStep]:
        steps = {}
        for op, trace in attach_traces(self._events):
            if not op.is_client:
                name, verdict, detail, remedy = op.value
                is_valid = verdict == Verdict.VALID
                steps[name] = SmokeStep(
                    "property", name, verdict, is_valid, detail, trace=trace, remedy=remedy
                )
        return steps

    def _list_steps(self, operations: Sequence[SmokeStep]) -> Iterator[SmokeStep]:
        built = self._built
        evaluated = self._find_evaluated_properties()
        properties = [prop.name for prop in list_properties(built) if prop.name not in evaluated]
        checks = list(built.workload.checkers)
        if has_custom_operations(built.plan):
            checks = [OperationAssertionChecker.name, EVIDENCE_CHECK]
        results = self._run_checkers([*checks, *properties])

        # One operation of each type says nothing about thresholds, or about a built-in workload.
        questions = [
            (name, finding)
            for name, result in results.items()
            if name in checks
            and result.verdict == Verdict.UNKNOWN
            and has_custom_operations(built.plan)
            for finding in result.findings
            if finding.code != FindingCode.TOO_FEW_OPERATIONS
        ]
        by_operation = {
            finding.identity.get("operation"): finding for _, finding in reversed(questions)
        }

        for step in (*operations, *evaluated.values()):
            question = by_operation.get(step.name) if step.kind == "operation" else None
            yield replace(step, is_ok=False, remedy=question.remedy) if question else step
        for name, result in results.items():
            if name in properties or result.verdict == Verdict.INVALID:
                yield convert_check_result(
                    "property" if name in properties else "check", name, result
                )
        for name, finding in questions:
            if "operation" not in finding.identity:
                yield convert_check_result("check", name, CheckResult.unknown(finding))


def _apply_declaration(step: SmokeStep, operation: DeclaredOperation) -> SmokeStep:
    """Add an operation's dependencies to its step, and allow an optional one not to succeed."""
    step = replace(step, dependencies=tuple(sorted(operation.dependencies)))
    if step.outcome == "skipped" and step.dependencies:
        needed = " and ".join(f"`{other}`" for other in step.dependencies)
        step = replace(step, detail=f"it needs the values of {needed}")
    if step.outcome in (FAIL, INFO, "skipped") and operation.min_ok_ops == 0:
        step = replace(step, is_ok=True)
    return step
