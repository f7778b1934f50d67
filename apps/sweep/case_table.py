"""The selected cases of a sweep, and their results so far."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from weaklink.apps.sweep.baseline import SweepBaseline
from weaklink.apps.sweep.extent import SweepExtent
from weaklink.apps.sweep.options import SweepOptions
from weaklink.apps.sweep.result import STATE_FILE, CaseResult, SweepState, load_sweep_state
from weaklink.apps.sweep.selection import CaseSelection
from weaklink.apps.sweep.session_spec import CaseKind
from weaklink.apps.sweep.sweep_cases import SweepCase, SweepStatus, accept_open_statuses
from weaklink.harness.base.errors import UserError
from weaklink.harness.plan.dump import digest_plan, dump_plan
from weaklink.harness.plan.parser import PlanDraft
from weaklink.harness.plan.yaml_source import UnexpandedEnviron
from weaklink.harness.results.run_directory import write_json


class CaseTable:
    """Selects cases from a baseline, and saves each result in the sweep's `directory`.

    Args:
        source: The path of the user's plan.
        shard: "K/N" for the Kth of N shards.

    Attributes:
        cases: The selected cases by their keys.
        extent: What the options leave out. None until the cases are known.

    Raises:
        UserError: If an earlier sweep is to be resumed, but cannot be.
    """

    def __init__(
        self,
        baseline: SweepBaseline,
        options: SweepOptions,
        directory: Path,
        source: str,
        shard: str,
    ) -> None:
        self._baseline = baseline
        self._options = options
        self.directory = directory
        self.cases: dict[str, SweepCase] = {}
        self.extent: SweepExtent | None = None
        self.state = SweepState(
            dump_plan(replace(baseline.runs.plan, accept_gaps=())),
            source=source,
            shard=shard,
            depth=options.depth,
            is_thorough=options.has_all_cases,
        )
        if options.resume:
            self._load_state()

    def _load_state(self) -> None:
        path = self.directory / STATE_FILE
        if not path.exists():
            return
        try:
            saved = load_sweep_state(path)
        except UserError as error:
            raise UserError(f"{error}; omit --resume to start again") from None
        if not _have_same_meaning(saved.plan, self.state.plan, path):
            raise UserError(f"{path}: the plan has changed; omit --resume to start again")
        self.state = replace(self.state, results=saved.results)

    def select(self) -> list[SweepCase]:
        """Return the cases of this shard, and note which ones the options leave out."""
        selection = self._options.selection
        has_all = self._options.has_all_cases
        cases = self._baseline.list_cases(selection, has_all=has_all)
        unmatched = [
            option
            for option, part in selection.split_by_value()
            if not (part.cases or self._baseline.list_cases(part, has_all=has_all))
        ]

        unselected = set(self._baseline.list_cases(CaseSelection(), has_all=True)) - set(cases)
        deselected = {case for case in unselected if has_all or case.is_default}
        self.extent = SweepExtent(
            depth=self._options.depth,
            deselected=deselected,
            deselected_requests=len(self._baseline.model.titles)
            - len(self._baseline.list_selected_requests()),
            thorough_cases=len(unselected - deselected),
            unmatched_options=tuple(unmatched),
            has_other_shards=not all(map(self._is_in_shard, cases)),
            has_double_submits=any(case.kind is CaseKind.DOUBLE_SUBMIT for case in cases),
        )

        saved = self.state.results.values()
        self.add(result.failed_case for result in saved if result.failed_case)
        return self.add(filter(self._is_in_shard, cases))

    def _is_in_shard(self, case: SweepCase) -> bool:
        """Assign a case by its key, because live shards may record different steps."""
        index, _, count = (self.state.shard or "1/1").partition("/")
        return int(case.key, 16) % int(count) == int(index) - 1

    def add(self, cases: Iterable[SweepCase]) -> list[SweepCase]:
        """Add and return those of the cases that the selection includes."""
        added = {case.key: case for case in cases if self._options.selection.includes(case)}
        self.cases |= added
        return list(added.values())

    def get_result(self, case: SweepCase) -> CaseResult:
        """Return the result of a case, which may be that it has not run."""
        return self.state.results.get(case.key, CaseResult("", SweepStatus.NOT_RUN))

    def get_results(self) -> dict[SweepCase, CaseResult]:
        """Return the result of each case."""
        return {case: self.get_result(case) for case in self.cases.values()}

    def count_decided(self) -> int:
        """Return how many cases have a result."""
        return len(self.cases.keys() & self.state.results.keys())

    def save_result(self, case: SweepCase, result: CaseResult) -> None:
        """Write a result to disk immediately, so that an interruption does not lose it."""
        self.state.results[case.key] = result
        write_json(self.directory / STATE_FILE, self.state)


def _have_same_meaning(saved: str, current: str, path: Path) -> bool:
    """Compare the texts of two plans. Another release may write the same plan differently."""
    try:
        first, second = (
            PlanDraft(path, environ=UnexpandedEnviron(), text=text).parse().require_valid()
            for text in (saved, current)
        )
    except UserError:
        return saved == current
    # Today's sweep adds the statuses that were the default in release 0.1.0.
    saved_digests = {digest_plan(first), digest_plan(accept_open_statuses(first))}
    return first.seed == second.seed and digest_plan(second) in saved_digests
