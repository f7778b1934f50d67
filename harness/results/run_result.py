"""The result of a run, as the API returns it and as results.json stores it."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, TypeVar

from msgspec import Struct, field

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.analysis.antithesis_assertions import AssertionCoverage
from weaklink.harness.analysis.event_coverage import AimedFault
from weaklink.harness.analysis.file_kinds import FileKinds
from weaklink.harness.analysis.recovery_times import RecoveryTimes
from weaklink.harness.analysis.time_use import TimeUse
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.server_settings import DatabaseSettings
from weaklink.harness.machine.installer.spec import InstalledPackage
from weaklink.harness.results.circumstances import Circumstances
from weaklink.harness.results.episode_table import EpisodeTable
from weaklink.harness.results.logged_errors import LoggedError
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.replay_result import ReplayResult
from weaklink.harness.results.run_evidence import RunEvidence
from weaklink.harness.results.run_origin import RunOrigin
from weaklink.nemesis.recorded.episodes import EpisodeTotals, RecordedEpisode
from weaklink.nemesis.recorded.overlaps import FaultPair


class ResultSection(Struct, frozen=True):
    """Data that an optional package adds to a run's result. Its class identifies it."""

    @property
    def needs_logs(self) -> bool:
        """Whether it shows a problem that only the run's logs explain, whatever the verdicts."""
        return False


SectionT = TypeVar("SectionT", bound=ResultSection)


class RunObservations(Struct, frozen=True, kw_only=True):
    """What a search learns from a run, to choose its next runs. None of this is saved.

    Attributes:
        fault_overlaps: The pairs of kinds of fault that were active at the same time.
        trigger_hits: The event, role and fault of each triggered injection.
        file_kinds: The kinds of file that a live run stored and damaged.
        recovery_times: How long the failovers and restarts of a live run took.
        episodes: How far it got with its episodes.
        last_visit: The last visit that it began.
        sections: What optional packages have added.
    """

    fault_overlaps: frozenset[FaultPair] = frozenset()
    trigger_hits: frozenset[AimedFault] = frozenset()
    file_kinds: FileKinds = FileKinds()
    recovery_times: RecoveryTimes = RecoveryTimes()
    episodes: EpisodeTotals = EpisodeTotals()
    last_visit: RecordedEpisode | None = None
    sections: tuple[ResultSection, ...] = ()

    def find_section(self, section_type: type[SectionT]) -> SectionT | None:
        """Return the section of this type, or None if the result has none."""
        for section in self.sections:
            if isinstance(section, section_type):
                return section
        return None


class RunResult(RunObservations, frozen=True):
    """The result of one run. results.json has all the attributes below, except `directory`.

    Attributes:
        plan: The name of the plan.
        title: The title of the plan.
        seed: The random seed.
        driver: The driver that executed the run.
        started: The start time, in ISO 8601 format.
        directory: The run directory, or None if the run was not saved.
        results: The outcome of each check, by name.
        exit_code: 0 if all verdicts were as expected, 1 if one was not, 2 if one was unknown, and
            255 after an error.
        duration_s: The wall-clock duration, in seconds.
        ops: The number of client operations.
        reproduce: The command that reproduces the run.
        signature: The signature that identifies the failure across plans and seeds, or "".
        summary: A one-sentence description of the failure, or "".
        remedy: How to resolve the unknown verdict that `summary` describes, or "".
        metrics: Metrics of the run, by name.
        notes: Warnings, such as about a plot that could not be rendered.
        error: The error that prevented the run from finishing, if any.
        stop_reason: Why the run was stopped early, or None.
        assertion_coverage: The coverage of each of the nodes' assertions.
        evidence: What the verdicts rest on, and which checks were disabled.
        replay: Whether a simulated failure reproduced, or None if the run was not replayed.
        changed_settings: How each built-in database differed from a stock server.
        packages: The exact versions of the servers and libraries that the plan asked for.
        accepted_reason: Why this failed run does not fail `chaos` or `fuzz`, or "".
        cell: The value of each dimension, if the run was part of a matrix.
        time_use: Where the wall time went, if the run was live and had no error.
        nearby_faults: The lines of a timeline of the main violation and the faults near it.
        build: The commit, and the digest of the programs that ran.
        circumstances: Those of the occurrences of each unexpected finding, by signature, if a
            check has failed.
        episode_table: The verdicts of the episodes, and the distinct findings. If the test
            continued with other clusters after this run had failed, it covers their runs too.
        logged_errors: The exceptions, panics and aborts in the nodes' logs, also of those runs.
        origin: What the run tested, and why. It is None if an earlier release saved the result.
    """

    plan: str
    title: str
    seed: int
    driver: DriverKind
    started: str
    directory: Path | None
    results: Mapping[str, CheckOutcome]
    exit_code: int
    duration_s: float
    ops: int
    reproduce: str
    signature: str = ""
    summary: str = ""
    metrics: Mapping[str, Any] = {}
    notes: tuple[RunNote, ...] = ()
    error: ErrorInfo | None = None
    stop_reason: str | None = None
    assertion_coverage: Mapping[str, AssertionCoverage] = {}
    evidence: RunEvidence = field(default_factory=RunEvidence)
    replay: ReplayResult | None = None
    changed_settings: tuple[DatabaseSettings, ...] = ()
    packages: tuple[InstalledPackage, ...] = ()
    remedy: str = ""
    accepted_reason: str = ""
    cell: Mapping[str, str] = {}
    time_use: TimeUse | None = None
    nearby_faults: tuple[str, ...] = ()
    build: ProgramBuild = ProgramBuild()
    circumstances: Mapping[str, tuple[Circumstances, ...]] = {}
    episode_table: EpisodeTable = EpisodeTable()
    logged_errors: tuple[LoggedError, ...] = ()
    origin: RunOrigin | None = None

    @property
    def gaps(self) -> tuple[Gap, ...]:
        """What the run should have checked, but did not."""
        return tuple(gap for check in self.results.values() for gap in check.gaps)

    @property
    def has_anomaly(self) -> bool:
        """Whether any verdict is invalid, even if the plan expects that."""
        return any(check.verdict == Verdict.INVALID for check in self.results.values())
