"""The names and defaults that changed between commit ad970601 and release 0.1.0.

Both wrote format 1, so only a plan's keys and the files of its run tell them apart.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec

from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.migration.tree_edits import (
    add_defaults,
    expand_name,
    find_name,
    get_name,
    list_children,
    rename,
)
from weaklink.harness.plan.migration.versions import read_if_regular
from weaklink.harness.plan.schema import PROGRAM, SERVICES
from weaklink.harness.plan.yaml_source import PlanNode
from weaklink.nemesis.catalog import KILL, PARTITION

_MAX_RESULTS_BYTES = 1 << 26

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
PRERELEASE_SYSTEM_DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    "raft": {"append_bytes": 1_000_000},
    "zookeeper": {"append_bytes": 1_000_000},
}


def migrate_from_prerelease(tree: PlanNode, run_dir: Path) -> None:
    """Edit a plan in format 1, so that 0.1.0 would read it as the release that saved it did."""
    if _is_from_prerelease(tree, run_dir):
        _restore_prerelease_meaning(tree)
    _replace_prerelease_names(tree)


def _is_from_prerelease(tree: PlanNode, run_dir: Path) -> bool:
    """Return whether a plan in format 1, or the run next to it, shows that it predates 0.1.0."""
    results = read_if_regular(run_dir / "results.json", _MAX_RESULTS_BYTES)
    with suppress(*JSON_DECODE_ERRORS):
        return "nearby_faults" not in msgspec.json.decode(results, type=dict[str, msgspec.Raw])
    return "overrides" in tree.value


def _restore_prerelease_meaning(tree: PlanNode) -> None:
    """Restore what the prerelease meant by a plan that is also valid in 0.1.0."""
    system = find_name(tree, "system")
    workload = find_name(tree, "workload")
    add_defaults(tree, "system", PRERELEASE_SYSTEM_DEFAULTS.get(system, {}))
    if workload in ("append", "rw-register") and system in (*_SQL_SYSTEMS, SERVICES):
        add_defaults(tree, "workload", {"level": "strict serializable"})
    if workload == "cas-register" and system in (PROGRAM, SERVICES, "compose"):
        add_defaults(tree, "workload", {"cas_missing_keys": False})
    if workload in _RECIPES and is_import_path(system):
        rename(tree.value["workload"], "name", f"zookeeper-{workload}")
    for fault in list_children(tree, "nemesis"):
        _cut_off_minority(fault)
    if (fuzz := tree.child("fuzz")) and isinstance(fuzz.value, dict):
        # They had the names of `overrides`. A search takes them from its base plan anyway.
        fuzz.value.pop("safe_settings", None)


def _cut_off_minority(fault: PlanNode) -> None:
    """Let a two-way partition of the `majority` cut off the smaller side, as it used to."""
    direction = fault.child("direction")
    is_two_way = direction is None or direction.value == "both"
    if get_name(fault, "fault") == PARTITION.name and is_two_way:
        choices = list_children(fault, "targets", "one_of") or list_children(fault, "targets")
        for target in choices:
            if target.value == "majority":
                target.value = "minority"


def _replace_prerelease_names(tree: PlanNode) -> None:
    """Replace the keys and names that only the prerelease accepted."""
    system = find_name(tree, "system")
    workload = find_name(tree, "workload")
    if system == "maelstrom" and re.fullmatch(r"(?!maelstrom-)[\w-]+", workload):
        rename(tree.value["workload"], "name", f"maelstrom-{workload}")
    if system in ("zookeeper", "zookeeper-server") and workload in _RECIPES:
        rename(tree.value["workload"], "name", f"zookeeper-{workload}")

    for fault in list_children(tree, "nemesis") + list_children(tree, "fuzz", "tolerated_faults"):
        if get_name(fault, "fault") == "crash":
            rename(fault, "fault", KILL.name)

    if overrides := tree.value.pop("overrides", None):
        for name, value in overrides.children():
            _apply_setting(tree, str(name), value)
    if system_node := tree.child("system"):
        for options in _find_sql_options(system, system_node):
            _merge_into_spellings(options)


def _apply_setting(tree: PlanNode, name: str, value: PlanNode) -> None:
    """Write an entry of `overrides`, such as `lease` or `api --batch`, into the plan's system."""
    service, _, setting = name.rpartition(" ")
    system = expand_name(tree, "system")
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
    arguments = list_children(options, "command")
    is_found = False
    for flag, argument in pairwise(arguments):
        if flag.value == setting and re.fullmatch(number, str(argument.value)):
            argument.value = value
            argument.spelling = value
            is_found = True
    for node in arguments + list_children(options, "files"):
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
