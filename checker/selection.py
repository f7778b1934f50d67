"""Build the checker for a named model, and adapt an imported history to it.

`weaklink check` and `weaklink.check` share this, so that they accept the same models.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.interface import Checker
from weaklink.checker.linearizability import initial_state
from weaklink.checker.linearizability.checker import KeyProgressCallback, LinearizabilityChecker
from weaklink.checker.lookup import (
    JEPSEN_PREFIX,
    STALENESS_MODEL,
    ZOOKEEPER_MODEL,
    build_workload_checker,
    is_custom_model,
    is_register_transaction_model,
    list_model_names,
    resolve_model,
)
from weaklink.checker.models.base import Model
from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.history.history import History, rename_operations
from weaklink.harness.history.micro_op_text import is_plain_op
from weaklink.harness.history.op import INVOKE, Op
from weaklink.harness.importers.column_mapping import GUESSED_UNIT_NOTE, ColumnMapping
from weaklink.harness.importers.missing_fields import ONLY_COMPLETIONS_NOTE
from weaklink.harness.importers.tabular.op_kinds import normalize_op_name
from weaklink.harness.importers.unused_fields import require_optional_fields

_FINAL_READ_FIELD = {"final?": "the mark of a final read"}
_NODE_FIELD = {"node": "the server that replied"}
_SESSION_FIELD = {"session": "the session of a request"}
_ZXID_FIELD = {"position": "the zxid of a reply"}
_RECIPE_FIELDS = _ZXID_FIELD | _SESSION_FIELD
# By model, the optional fields on which its verdict can depend, each with its meaning.
_OPTIONAL_FIELDS = {
    ZOOKEEPER_MODEL: {
        **_RECIPE_FIELDS,
        "seq": "the number of a request in its session",
        **_NODE_FIELD,
    },
    "zookeeper-barrier": _ZXID_FIELD,
    "zookeeper-config": _RECIPE_FIELDS,
    "zookeeper-counter": _ZXID_FIELD,
    "zookeeper-leader": _RECIPE_FIELDS,
    "zookeeper-lock": _RECIPE_FIELDS,
    "zookeeper-queue": _ZXID_FIELD,
    STALENESS_MODEL: {"position": "the version in a reply", **_NODE_FIELD},
    "answers": {"error": "the reason for a failure"},
    "fenced-lock": {"output": "the fencing token"},
    "fresh-reads": _NODE_FIELD,
    "lost-writes": _NODE_FIELD,
    "causal": {"position": "the position of an operation", "link": "the previous position"},
    "revisions": {"position": "the revision of a response"},
    "kafka": {"seek-to-beginning?": "the mark of an `assign` that rewinds"},
    "g-counter": _FINAL_READ_FIELD,
    "pn-counter": _FINAL_READ_FIELD,
}


class CheckOptions(Struct, frozen=True):
    """How to read and check a history file.

    Attributes:
        model: The name of a model or workload, optionally followed by ":" and its argument.
        time_limit: The time limit for each history, in nanoseconds.
        memory_limit: The checker's memory limit, in bytes.
        partition_by: "" checks each key separately if operations have a `key`. "key" also splits
            values of the form `[key value]`, as written by jepsen.independent. "none" treats the
            whole history as one object.
        max_staleness: The maximum staleness of a read, in nanoseconds. None means no limit.
        max_staleness_versions: The same limit as a number of versions.
        jobs: The number of checker processes.
        require_unique_values: Whether each written value must be unique.
        cas_mismatch: Whether a failed compare-and-set means that the value did not match.
        checker_options: Keyword arguments for a transaction checker.
        columns: The meaning of the fields or columns in the file.
        show_linearization: Whether to print a linearization of a valid history.
        accept_gaps: The codes of the gaps that do not make the verdict unknown.
        explain: Whether to find a counterexample to linearizability.
        find_minimal_proof: Whether to find its `minimal_proof` too.
    """

    model: str
    time_limit: int
    memory_limit: int
    partition_by: str = ""
    max_staleness: int | None = None
    max_staleness_versions: int | None = None
    jobs: int = 1
    require_unique_values: bool = False
    cas_mismatch: bool = False
    checker_options: dict[str, str] = {}
    columns: ColumnMapping | None = None
    show_linearization: bool = False
    accept_gaps: tuple[str, ...] = ()
    explain: bool = True
    find_minimal_proof: bool = False


def build_checker(
    options: CheckOptions, history: History, on_progress: KeyProgressCallback | None = None
) -> Checker:
    """Build the checker of `history` for the model that the options select.

    `on_progress` receives the number of keys checked so far and their total.
    """
    options = _match_initial_value(options, history)
    value_format = history.value_format
    if options.model == STALENESS_MODEL:
        from weaklink.checker.bounded_staleness import BoundedStalenessChecker

        return BoundedStalenessChecker(
            bound=options.max_staleness,
            versions=options.max_staleness_versions,
            memory_limit=options.memory_limit,
        )
    if options.model == ZOOKEEPER_MODEL:
        from weaklink.checker.zookeeper import ZooKeeperChecker

        return ZooKeeperChecker()
    if workload := build_workload_checker(options.model, options.checker_options, value_format):
        return workload
    model = resolve_model(options.model, frozenset(list_model_names()), value_format)
    return build_linearizability_checker(model, options, on_progress)


def build_linearizability_checker(
    model: Model, options: CheckOptions, on_progress: KeyProgressCallback | None = None
) -> Checker:
    """Build the checker of an imported history's linearizability with respect to `model`."""
    return LinearizabilityChecker(
        model,
        split=None if options.partition_by == "none" else "key",
        memory_limit=options.memory_limit,
        require_unique_values=options.require_unique_values,
        cas_mismatch=options.cas_mismatch,
        imported=True,
        jobs=options.jobs,
        on_progress=on_progress,
        explain=options.explain,
        find_linearization=options.show_linearization,
        find_minimal_proof=options.find_minimal_proof,
    )


def adapt_history(history: History, options: CheckOptions, source: Path) -> History:
    """Return a history in the form that the model's checker reads. `source` is its file.

    Raises:
        HistoryError: If the history cannot be read as one of this model.
    """
    model = options.model
    if not is_custom_model(model):  # The names of a built-in model start with a small letter.
        history = rename_operations(history, normalize_op_name)
    meanings = _list_optional_fields(model, history)
    declared = options.columns.settings if options.columns else {}
    undeclared = {field: meanings[field] for field in meanings if field not in declared}
    require_optional_fields(history, undeclared, str(source))
    is_unit_guessed = any(note.startswith(GUESSED_UNIT_NOTE) for note in history.assumptions)
    if is_unit_guessed and options.max_staleness is not None:
        raise HistoryError.from_location(
            SourceLocation(str(source), 1),
            "the verdict depends on the unit of the times. Specify it, as in --columns unit=ms",
        )
    if is_register_transaction_model(model) and not options.partition_by:
        return _split_keyed_reads_and_writes(history)
    if model == ZOOKEEPER_MODEL:
        from weaklink.checker.zookeeper.client_spellings import normalize_spellings
        from weaklink.checker.zookeeper.committed_log import validate_history_fields

        validate_history_fields(history, source)
        return normalize_spellings(history, source)
    return history


def _list_optional_fields(model: str, history: History) -> Mapping[str, str]:
    """Return the meaning of each optional field on which the verdict on `history` can depend."""
    if is_register_transaction_model(model) and history.unused_fields:
        # Transactions are ordered by their process alone.
        has_plain_ops = any(op.is_client and is_plain_op(op) for op in history.ops)
        return _SESSION_FIELD if has_plain_ops else {}
    return _OPTIONAL_FIELDS.get(model.removeprefix(JEPSEN_PREFIX).partition(":")[0], {})


def _split_keyed_reads_and_writes(history: History) -> History:
    """Split the values of plain reads and writes, if every recorded value is a pair.

    That includes the invocations of reads, which jepsen.independent records as `[key nil]`.
    """
    has_invocations = ONLY_COMPLETIONS_NOTE not in history.assumptions
    recorded = (op for op in history.ops if has_invocations or op.type != INVOKE)
    if not all(_has_keyed_value(op) for op in recorded if op.is_client):
        return history
    ops = []
    for op, partner in zip(history.ops, history.partner, strict=True):
        if not op.is_client:
            ops.append(op)
        elif op.value is None:  # The loader made up this invocation of a read.
            ops.append(replace(op, key=history.ops[partner].value[0]))
        else:
            ops.append(replace(op, key=op.value[0], value=op.value[1]))
    split = History(ops, line_numbers=history.line_numbers, is_timed=history.is_timed)
    split.copy_annotations(history)
    split.assumptions += ("reading values as [key value] pairs",)
    return split


def _has_keyed_value(op: Op) -> bool:
    is_pair = isinstance(op.value, list) and len(op.value) == 2
    return is_pair and op.key is UNSET and is_plain_op(op)


def _match_initial_value(options: CheckOptions, history: History) -> CheckOptions:
    """Return the options with the numbers of the initial value spelled as in the history."""
    checker_options = {
        name: initial_state.match_number_types(text, history) if name == "initial" else text
        for name, text in options.checker_options.items()
    }
    model = initial_state.match_initial_value(options.model, history)
    return replace(options, model=model, checker_options=checker_options)
