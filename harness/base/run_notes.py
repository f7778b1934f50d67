"""Notes: remarks that help the user to interpret a run, and that do not change its verdicts."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

from msgspec import Struct

from weaklink.harness.base.package_codes import PACKAGE_CODES, SavedCode


class NoteCode(StrEnum):
    """Identifies a kind of note. docs/generated/codes.md describes each of them."""

    STOPPED_EARLY = "stopped-early"
    EVENT_LIMIT_REACHED = "event-limit-reached"
    UNCONFIRMED_VIOLATION = "unconfirmed-violation"
    OPERATION_ALWAYS_FAILED = "operation-always-failed"
    NODE_ALWAYS_FAILED = "node-always-failed"
    MISMATCH_NOT_DECLARED = "mismatch-not-declared"
    OUTCOME_NOT_DECLARED = "outcome-not-declared"
    READS_ALWAYS_EMPTY = "reads-always-empty"
    READS_NOT_CHECKED = "reads-not-checked"
    STALE_READS_PERMITTED = "stale-reads-permitted"
    DUPLICATE_DELIVERIES = "duplicate-deliveries"
    NO_MAJORITY = "no-majority"
    FAULT_NOT_TOLERATED = "fault-not-tolerated"
    FAULT_DELAYED = "fault-delayed"
    MESSAGES_PER_OPERATION = "messages-per-operation"
    CONNECTIONS_REFUSED = "connections-refused"
    CONTROLLER_STALLED = "controller-stalled"
    CPU_SATURATED = "cpu-saturated"
    UNLIMITED_CAPACITY = "unlimited-capacity"
    ADAPTER_METHOD_FAILED = "adapter-method-failed"
    NODE_RESTARTED = "node-restarted"
    REPLICA_CAUGHT_UP = "replica-caught-up"
    FULL_NODE_EXITED = "full-node-exited"
    IO_ERROR_EXIT = "io-error-exit"
    DIRECTORY_CHANGES_UNDONE = "directory-changes-undone"
    DISK_CALLS_REFUSED = "disk-calls-refused"
    NO_STORED_FILES = "no-stored-files"
    FILES_OUTSIDE_DATA = "files-outside-data"
    DAMAGED_NODE_EXITED = "damaged-node-exited"
    ABSENT_NODE_EXITED = "absent-node-exited"
    NO_NETWORK_ISOLATION = "no-network-isolation"
    SERVICE_UNREACHABLE = "service-unreachable"
    LINKS_UNUSED = "links-unused"
    HASH_SEED_NOT_FIXED = "hash-seed-not-fixed"
    NONDETERMINISTIC_RUN = "nondeterministic-run"
    NO_FILESYSTEM_ISOLATION = "no-filesystem-isolation"
    RANDOM_SETTINGS = "random-settings"
    RESULTS_NOT_SAVED = "results-not-saved"
    DETAILS_OMITTED = "details-omitted"
    TRACE_FAILED = "trace-failed"
    REPORT_FAILED = "report-failed"
    TRACEBACK_SAVED = "traceback-saved"
    OTHER_RUN_FAILED = "other-run-failed"


# The notes that name a reason why the seed may not reproduce a simulated run.
_NONDETERMINISM_CODES = (NoteCode.HASH_SEED_NOT_FIXED, NoteCode.NO_FILESYSTEM_ISOLATION)


def find_nondeterminism_codes(notes: Iterable[RunNote]) -> tuple[str, ...]:
    """Return the distinct codes of the notes that may explain why a replay differs."""
    causes: set[str] = set(_NONDETERMINISM_CODES)
    for package in PACKAGE_CODES.values():
        causes.update(package.nondeterminism_notes)
    return tuple(dict.fromkeys(note.code for note in notes if note.code in causes))


class RunNote(Struct, frozen=True):
    """A remark about a run. Programs use its `code`, and never its `message`."""

    code: SavedCode
    message: str

    def __str__(self) -> str:
        return self.message
