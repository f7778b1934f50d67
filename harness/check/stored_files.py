"""Find the kinds of file that the nodes of a live run stored, and those that it damaged."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from weaklink.harness.analysis.file_kinds import FileDamage, FileKinds, StoredFiles
from weaklink.harness.base.file_globs import generalize_path
from weaklink.harness.base.file_names import DISK_DIRECTORIES
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.harness.plan.schema import Plan, list_package_names
from weaklink.nemesis.catalog import CORRUPT_FILE
from weaklink.nemesis.recorded.intervals import find_fault_intervals

MAX_FILES_PER_NODE = 5000


def find_file_kinds(plan: Plan, system: System, history: History, run_dir: Path) -> FileKinds:
    """Return what a finished run shows on this machine, if its system tolerates damage."""
    if CORRUPT_FILE.name not in system.capabilities.tolerated_faults:
        return FileKinds()
    names = all_node_ids(system)
    stored = set()
    for service, nodes in (system.services or {"": system.nodes}).items():
        for node in nodes:
            for path in islice(_list_data_files(run_dir / node), MAX_FILES_PER_NODE):
                if glob := generalize_path(path, names):
                    stored.add(StoredFiles(service, glob))

    applied = {fault.package or fault.kind for fault in find_fault_intervals(history)}
    attempts = tuple(
        FileDamage(fault.options.get("files", "*"), fault.options.get("mode", "bitflip"))
        for package, fault in zip(list_package_names(plan), plan.nemesis, strict=True)
        if fault.name == CORRUPT_FILE.name and package in applied
    )
    return FileKinds(frozenset(stored), attempts)


def _list_data_files(node_dir: Path) -> Iterator[str]:
    for name in DISK_DIRECTORIES:
        for parent, _, files in os.walk(node_dir / name):
            for file in files:
                path = Path(parent, file)
                with suppress(OSError):
                    if path.lstat().st_size:
                        yield str(path.relative_to(node_dir / name))
