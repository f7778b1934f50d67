"""The versions of the results format, and what makes older results keep their meaning.

A saved plan has only the options that its author set, so it relies on the names and the defaults of
the version that saved it. When it is read, former names are replaced, and former defaults are
written into it. Its file is never changed. The other stored files have only gained fields.

A comment in the plan gives its format. The plan therefore keeps its meaning wherever it is read
from: a run, the failure database, merged results, a bundle, or a copy.

Release 0.1.0 wrote format 1, and so did its prerelease at commit ad970601.

To change the format, increase `FORMAT_VERSION`, and add a step for the previous one to `_STEPS`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.file_names import SWEEPS_DIRECTORY
from weaklink.harness.base.input_limits import MAX_YAML_BYTES
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.gaps import GapCode
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.history.formatting import strip_control_chars
from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.plan.schema import PROGRAM, SERVICES, ComponentSpec, Plan, dump_plan
from weaklink.harness.plan.yaml_source import PlanNode, build_tree
from weaklink.nemesis.catalog import KILL, LOSE_UNSYNCED, PARTITION, TORN_WRITE

FORMAT_VERSION = 2
OLDEST_FORMAT = 1  # Files without a version have version 0, which was never released.
READABLE_FORMATS = range(OLDEST_FORMAT, FORMAT_VERSION + 1)

_COMMAND_COMMENT = "# Run again with: "
_FORMAT_COMMENT = "# Results format: "
FORMAT_LINE = f"{_FORMAT_COMMENT}{FORMAT_VERSION}\n"  # The last line of each saved YAML file.
_MAX_RESULTS_BYTES = 1 << 26
_MAX_EVENT_BYTES = 1 << 16

# None of these demands more of a system than today's default does. See `omit_former_defaults`.
_FORMAT_1_WORKLOAD_DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    "bank": {"stale_reads": True},
    "cas-register": {"delete_ratio": 0.0, "cold_ratio": 0.0},
    "counter": {"distinct_amounts": False, "monotonic_reads": False},
    "lock": {"hold_time": "20ms"},
    "queue": {"put_ratio": 0.5, "duplicates": True},
    "register": {"delete_ratio": 0.0, "cold_ratio": 0.0, "cas_ratio": 0.0},
    "set": {"read_ratio": 0.1, "stale_reads": True},
}
# The checks that had a rule in format 1 which no option restores.
_FORMAT_1_CHANGED_CHECKS = frozenset({"limits", "lock", "queue"})

# The workloads that are now `zookeeper-lock` and so on.
_RECIPES = (
    "barrier",
    "config",
    "counter",
    "counter-herd",
    "election",
    "herd",
    "list-append",
    "lock",
    "queue",
)
_SQL_SYSTEMS = ("galera", "mariadb", "mysql", "patroni", "postgres", "sql")
_OTHER_DATABASES = ("etcd", "mongodb", "nats", "rabbitmq", "redis", "valkey", "zookeeper-server")
_DATABASES = _SQL_SYSTEMS + _OTHER_DATABASES
_PRERELEASE_SYSTEM_DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    "raft": {"append_bytes": 1_000_000},
    "zookeeper": {"append_bytes": 1_000_000},
}


def dump_saved_plan(plan: Plan, command: str) -> str:
    """Serialize a plan for the results directory, with its format and the command that runs it."""
    line = strip_control_chars(command).replace("\n", " ")
    header = f"{_COMMAND_COMMENT}{line}\n" if command else ""
    return f"{header}{dump_plan(plan)}{FORMAT_LINE}"


def find_format_comment(plan_text: bytes) -> int | None:
    r"""Return the format that the text of a plan states, if any.

    >>> find_format_comment(b"seed: 1\n# Results format: 1\n"), find_format_comment(b"seed: 1\n")
    (1, None)
    """
    comment = re.search(rf"(?m)^{_FORMAT_COMMENT}(\d{{1,9}})\r?$".encode(), plan_text)
    return int(comment[1]) if comment else None


def read_plan_format(path: Path) -> int:
    """Return the format of a YAML file, or the current one if Weaklink did not save it."""
    data = _read_if_regular(path, MAX_YAML_BYTES)
    text = data.decode(json.detect_encoding(data), "replace")  # An editor may have saved a copy.
    if version := find_format_comment(text.encode()):
        return version
    # In format 1, a shrunk plan and the plan of a sweep's case did not state their format.
    is_case = path.parent.parent.name == SWEEPS_DIRECTORY and path.with_name("sweep.json").exists()
    return OLDEST_FORMAT if is_case or text.startswith(_COMMAND_COMMENT) else FORMAT_VERSION


def reject_newer_format(path: Path, version: int) -> None:
    """Raise UserError if `version`, the format version of `path`, is newer than this release's."""
    if version > FORMAT_VERSION:
        raise UserError(
            f"{path}: saved by a newer version of Weaklink (results format {version}; this version "
            f"reads {FORMAT_VERSION}). Upgrade Weaklink, or use another results directory",
            code=ErrorCode.RESULTS_FORMAT,
        )


def migrate_plan(tree: PlanNode, path: Path) -> None:
    """Edit the tree of the plan file `path`, so that it means what it did when it was saved.

    Raises:
        UserError: If a newer version saved it.
    """
    saved_version = read_plan_format(path)
    reject_newer_format(path, saved_version)
    for version in range(saved_version, FORMAT_VERSION):
        _STEPS[version](tree, path.parent)


def has_changed_rules(version: int, check: str, saved_codes: Collection[str]) -> bool:
    """Return whether a check may judge a run differently today, even with its plan migrated.

    Args:
        version: The format of the run's plan.
        check: The name of the check.
        saved_codes: The codes of the findings that the check reported then.
    """
    # In format 1, the checks of the workload also applied the threshold that `coverage` has now.
    missed_threshold = FindingCode.TOO_FEW_OPERATIONS in saved_codes
    return version == 1 and (check in _FORMAT_1_CHANGED_CHECKS or missed_threshold)


def omit_former_defaults(saved: ComponentSpec, current: ComponentSpec) -> ComponentSpec:
    """Return a saved workload or system without the former defaults that `current` does not set.

    They do not make it another test: a failure with them is also a failure without them.

    >>> saved = ComponentSpec("set", {"keys": 2, "stale_reads": True})
    >>> omit_former_defaults(saved, ComponentSpec("set")).options
    {'keys': 2}
    """
    defaults = {**_FORMAT_1_WORKLOAD_DEFAULTS, **_PRERELEASE_SYSTEM_DEFAULTS}.get(saved.name, {})
    options = {
        key: value
        for key, value in saved.options.items()
        if key in current.options or (key, value) not in defaults.items()
    }
    return ComponentSpec(saved.name, options)


def _migrate_from_format_1(tree: PlanNode, run_dir: Path) -> None:
    if _is_from_prerelease(tree, run_dir):
        _restore_prerelease_meaning(tree)
    _replace_prerelease_names(tree)

    if workload := tree.child("workload"):
        name = _get_name(workload, "name")
        _add_defaults(tree, "workload", _FORMAT_1_WORKLOAD_DEFAULTS.get(name, {}))
        if name == "lock" and _may_have_integer_tokens(run_dir):
            _add_defaults(tree, "workload", {"fencing": True})

    _declare_former_outcomes(tree)
    nemesis = tree.child("nemesis")
    faults = {_get_name(fault, "fault") for _, fault in nemesis.children()} if nemesis else set()
    if TORN_WRITE.name in faults:
        _add_defaults(tree, "driver_options", {"ordered_writes": True})
    # The check `coverage` did not exist, so its gaps kept no run from passing.
    if faults:
        _accept_gap(tree, GapCode.OPERATION_NOT_TESTED)
    if LOSE_UNSYNCED.name in faults:
        _accept_gap(tree, GapCode.DURABILITY_NOT_TESTED)


# The step that converts a plan from each format to the next. It also gets the plan's directory.
_STEPS: Mapping[int, Callable[[PlanNode, Path], None]] = {1: _migrate_from_format_1}


def _is_from_prerelease(tree: PlanNode, run_dir: Path) -> bool:
    """Return whether a plan in format 1, or the run next to it, shows that it predates 0.1.0."""
    results = _read_if_regular(run_dir / "results.json", _MAX_RESULTS_BYTES)
    with suppress(*JSON_DECODE_ERRORS):
        return "nearby_faults" not in msgspec.json.decode(results, type=dict[str, msgspec.Raw])
    return "overrides" in tree.value


def _restore_prerelease_meaning(tree: PlanNode) -> None:
    """Restore what the prerelease meant by a plan that is also valid in 0.1.0."""
    system = _find_name(tree, "system")
    workload = _find_name(tree, "workload")
    _add_defaults(tree, "system", _PRERELEASE_SYSTEM_DEFAULTS.get(system, {}))
    if workload in ("append", "rw-register") and system in (*_SQL_SYSTEMS, SERVICES):
        _add_defaults(tree, "workload", {"level": "strict serializable"})
    if workload == "cas-register" and system in (PROGRAM, SERVICES, "compose"):
        _add_defaults(tree, "workload", {"cas_missing_keys": False})
    if workload in _RECIPES and is_import_path(system):
        _rename(tree.value["workload"], "name", f"zookeeper-{workload}")
    for fault in _list_children(tree, "nemesis"):
        _cut_off_minority(fault)
    if (fuzz := tree.child("fuzz")) and isinstance(fuzz.value, dict):
        # They had the names of `overrides`. A search takes them from its base plan anyway.
        fuzz.value.pop("safe_settings", None)


def _cut_off_minority(fault: PlanNode) -> None:
    """Let a two-way partition of the `majority` cut off the smaller side, as it used to."""
    direction = fault.child("direction")
    is_two_way = direction is None or direction.value == "both"
    if _get_name(fault, "fault") == PARTITION.name and is_two_way:
        choices = _list_children(fault, "targets", "one_of") or _list_children(fault, "targets")
        for target in choices:
            if target.value == "majority":
                target.value = "minority"


def _replace_prerelease_names(tree: PlanNode) -> None:
    """Replace the keys and names that only the prerelease accepted."""
    system = _find_name(tree, "system")
    workload = _find_name(tree, "workload")
    if system == "maelstrom" and re.fullmatch(r"(?!maelstrom-)[\w-]+", workload):
        _rename(tree.value["workload"], "name", f"maelstrom-{workload}")
    if system in ("zookeeper", "zookeeper-server") and workload in _RECIPES:
        _rename(tree.value["workload"], "name", f"zookeeper-{workload}")

    for fault in _list_children(tree, "nemesis") + _list_children(tree, "fuzz", "tolerated_faults"):
        if _get_name(fault, "fault") == "crash":
            _rename(fault, "fault", KILL.name)

    if overrides := tree.value.pop("overrides", None):
        for name, value in overrides.children():
            _apply_setting(tree, str(name), value)
    if system_node := tree.child("system"):
        for options in _find_sql_options(system, system_node):
            _merge_into_spellings(options)


def _apply_setting(tree: PlanNode, name: str, value: PlanNode) -> None:
    """Write an entry of `overrides`, such as `lease` or `api --batch`, into the plan's system."""
    service, _, setting = name.rpartition(" ")
    system = _expand_name(tree, "system")
    options: PlanNode | None = system
    if service and (services := system.child("services")):
        options = services.child(service)
        if options and isinstance(options.value, str):  # A database without options.
            options.value = {options.value: PlanNode({}, options.location)}
        if options and setting != "replicas" and not options.child("command"):
            databases = (node for key, node in options.children() if key in _DATABASES)
            options = next(databases, None)
    if options and options.value is None:
        options.value = {}
    if not (options and isinstance(options.value, dict)):
        return

    is_found = _replace_in_program(options, setting, str(value.value))
    for key in ("environment", "settings"):
        variables = options.child(key)
        if variables and isinstance(variables.value, dict) and setting in variables.value:
            variables.value[setting] = value
            is_found = True
    if not is_found:
        options.value[setting] = value


def _replace_in_program(options: PlanNode, setting: str, value: str) -> bool:
    """Replace the number after a setting's name in the command and files, if there is one."""
    number = r"\d[\d_]*(?:\.\d+)?(?:ms|s)?(?![\w.:{/-]|,\d)"
    assignment = rf"""(?<![\w.-])({re.escape(setting)}(?:["']? *[=:] *["']?| +)){number}"""
    arguments = _list_children(options, "command")
    is_found = False
    for flag, argument in pairwise(arguments):
        if flag.value == setting and re.fullmatch(number, str(argument.value)):
            argument.value = value
            argument.spelling = value
            is_found = True
    for node in arguments + _list_children(options, "files"):
        if isinstance(node.value, str) and re.search(assignment, node.value):
            node.value = re.sub(assignment, lambda match: match[1] + value, node.value)
            node.source_text = re.sub(assignment, lambda match: match[1] + value, node.source_text)
            is_found = True
    return is_found


def _find_sql_options(name: str | int, node: PlanNode) -> Iterator[PlanNode]:
    """Yield the options of each SQL database or client in a system, whose name is `name`."""
    if name in _SQL_SYSTEMS and isinstance(node.value, dict):
        yield node
    if not is_import_path(str(name)):
        for key, child in node.children():
            yield from _find_sql_options(key, child)


def _merge_into_spellings(options: PlanNode) -> None:
    spellings = []
    for key in ("lookup", "upsert"):
        if node := options.value.pop(key, None):
            spellings += node.value if isinstance(node.value, list) else [node]
    if (node := options.value.pop("savepoints", None)) and node.value:
        spellings.append(PlanNode("savepoints", node.location))
    if spellings:
        options.value.setdefault("spellings", PlanNode(spellings, options.location))


def _may_have_integer_tokens(run_dir: Path) -> bool:
    """Return whether a lock's tokens were integers, or else the run's history does not tell.

    Format 1 took every integer for a fencing token. If the tokens turn out to be something else,
    `fencing` gives no verdict, which is safer than to skip the check.
    """
    path = run_dir / "history.jsonl"
    with suppress(OSError, *JSON_DECODE_ERRORS):
        if path.is_file():
            with path.open("rb") as file:
                for line in iter(partial(file.readline, _MAX_EVENT_BYTES), b""):
                    event = msgspec.json.decode(line, type=dict)
                    if (event.get("type"), event.get("f")) == ("ok", "acquire"):
                        return type(event.get("value")) is int
    return True


def add_former_outcomes(system_options: Mapping[str, Any]) -> Any:
    """Return a system's options as they would be read from a plan in format 1."""
    tree = build_tree(system_options)
    _declare_former_outcomes(tree)
    return tree.to_builtins()


def _declare_former_outcomes(node: PlanNode) -> None:
    """Declare in each client below `node` what format 1 assumed about its responses."""
    for key, child in node.children():
        if key == "services":  # One of them may be named `client`.
            for _, service in child.children():
                _declare_former_outcomes(service)
            continue
        if key != "client" or not isinstance(child.value, dict):
            _declare_former_outcomes(child)
            continue
        declarations: dict[str, Any] = {}
        if child.child("redis"):
            scripts = [{"contains": "user_script"}, {"contains": "user_function"}]
            declarations = {"fail_if": {"path": "code"}, "unknown_if": scripts}
        elif child.child("http"):
            declarations = {
                "fail_if": {"status": "4xx"},
                "unknown_if": {"status": 408},
                "ok_on": [202, 207, 303],
            }
        if requests := child.child("http") or child.child("text"):
            declarations |= _convert_former_mismatches(requests)
        for name, value in declarations.items():
            child.value.setdefault(name, build_tree(value))


def _convert_former_mismatches(requests: PlanNode) -> dict[str, Any]:
    """Keep `fail_on` and `fail_if` meaning an empty queue, or another value. Return new keys."""
    conditions: list[Any] = []
    for f, node in requests.children():
        last = node.value[-1] if isinstance(node.value, list) and node.value else node
        for key in ("fail_on", "fail_if"):
            if not (declared := last.child(key)):
                continue
            if f == "cas":
                value = declared.to_builtins()
                conditions += map(_to_condition, value if isinstance(value, list) else [value])
            elif f in ("dequeue", "receive") and not last.child("not_found_on"):
                last.value.setdefault(key.replace("fail", "not_found"), last.value.pop(key))
    return {"mismatch_if": conditions} if conditions else {}


def _to_condition(declared: Any) -> Any:
    """Convert a status, a text client's template or a condition to a condition."""
    if isinstance(declared, str):
        start, has_placeholder, _ = declared.partition("{")
        return {"contains": start} if has_placeholder and start else {"equals": declared}
    return {"status": declared} if isinstance(declared, int) else declared


def _get_name(component: PlanNode, key: str) -> str:
    """Return the name of a workload or a fault, which is under `key` unless it stands alone."""
    return str((component.child(key) or component).value)


def _find_name(tree: PlanNode, section: str) -> str:
    """Return the name of the plan's system or workload, or "" if it has none."""
    component = tree.child(section)
    return _get_name(component, "name") if component else ""


def _rename(component: PlanNode, key: str, name: str) -> None:
    (component.child(key) or component).value = name


def _list_children(node: PlanNode | None, *path: str) -> list[PlanNode]:
    """Return the entries of the list or mapping at `path`. A single string is a list of itself."""
    for key in path:
        node = node.child(key) if node else None
    if node is None:
        return []
    return [node] if isinstance(node.value, str) else [child for _, child in node.children()]


def _expand_name(tree: PlanNode, section: str) -> PlanNode:
    """Return a top-level mapping, which is created if the plan has only a name, or nothing."""
    node: PlanNode = tree.value.setdefault(section, PlanNode({}, tree.location))
    if section in ("system", "workload") and isinstance(node.value, str):
        node.value = {"name": PlanNode(node.value, node.location)}
    return node


def _add_defaults(tree: PlanNode, section: str, defaults: Mapping[str, Any]) -> None:
    """Add the keys that a top-level mapping lacks. An invalid one is left for the parser."""
    for key, value in defaults.items():
        node = _expand_name(tree, section)
        if isinstance(node.value, dict):
            node.value.setdefault(key, PlanNode(value, node.location))


def _accept_gap(tree: PlanNode, code: GapCode) -> None:
    gaps = tree.value.setdefault("accept_gaps", PlanNode([], tree.location))
    if isinstance(gaps.value, list) and code not in gaps.to_builtins():
        gaps.value.append(PlanNode(code.value, gaps.location))


def _read_if_regular(path: Path, max_bytes: int) -> bytes:
    """Return the start of a file, or b"" if it is unreadable or a pipe, which has one reader."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(max_bytes)
    return b""
