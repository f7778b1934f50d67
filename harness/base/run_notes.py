"""Notes: remarks that help the user to interpret a run, and that do not change its verdicts."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum

from msgspec import Struct

from weaklink.harness.base.package_codes import PACKAGE_CODES, SavedCode
from weaklink.harness.base.text import join_with_conjunction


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


class RunNote(Struct, frozen=True, omit_defaults=True):
    """A remark about a run. Programs use its `code`, and never its `message`.

    It has a `node` if a run may have such a note for each of its nodes.
    """

    code: SavedCode
    message: str
    node: str = ""

    def __str__(self) -> str:
        return self.message


def merge_node_notes(notes: Sequence[RunNote]) -> list[RunNote]:
    """Shorten a summary: let the first note of each kind name the other nodes that have one.

    >>> exits = [RunNote("exit", f"{node} exited", node) for node in ("n1", "n2", "n3")]
    >>> [note.message for note in merge_node_notes(exits)]
    ['n1 exited (and similarly n2 and n3)']
    """
    nodes_by_code: dict[str, list[str]] = {}
    for note in notes:
        if note.node:
            nodes_by_code.setdefault(note.code, []).append(note.node)
    merged = []
    for note in notes:
        nodes = nodes_by_code.get(note.code, []) if note.node else []
        if nodes and note.node != nodes[0]:
            continue
        message = note.message
        if others := [node for node in dict.fromkeys(nodes) if node != note.node]:
            message += f" (and similarly {join_with_conjunction(others, 'and')})"
        merged.append(RunNote(note.code, message, note.node))
    return merged
