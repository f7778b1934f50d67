"""`weaklink pack`: write a run's bundle, and list what a bundle contains."""

from __future__ import annotations

import posixpath
import shlex
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path, PurePosixPath

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.base.log import is_quiet
from weaklink.harness.base.sizes import format_size
from weaklink.harness.base.text import join_truncated, pluralize, sanitize_line
from weaklink.harness.cli.layout import format_block, format_fields
from weaklink.harness.cli.terminal import echo
from weaklink.harness.replay.bundle import FILES_PREFIX, RUN_PREFIX, Bundle, is_bundle_file
from weaklink.harness.replay.packing import pack_run
from weaklink.harness.results.lookup import find_run_directory
from weaklink.harness.results.repro_command import executable_name

# The summary shows this many levels below the root, the home and the working directory.
SUMMARY_DEPTH = 2
MAX_NAMES_SHOWN = 8


def pack_or_describe(
    name: str, results_dir: Path, output: Path | None, *, lists_files: bool
) -> int:
    """Pack the run `name` unless that is a bundle already, and print what the bundle contains."""
    path = Path(name)
    if not is_bundle_file(path):
        path = pack_run(find_run_directory(name, results_dir), output)
    elif output:
        raise UserError(f"{name} is a bundle already, so --output does not apply")
    bundle = Bundle(path)
    if is_quiet():
        echo(str(path))
    else:
        echo(format_bundle(bundle, lists_files=lists_files))
    return EXIT_OK


def format_bundle(bundle: Bundle, *, lists_files: bool) -> str:
    """Format what a bundle contains, by directory or else completely, for a person to review."""
    recording = bundle.recording
    job = recording.job
    read_sizes = {
        path: bundle.sizes[FILES_PREFIX + file.digest]
        for path, file in recording.read_files.items()
    }
    own_sizes = {
        member: size for member, size in bundle.sizes.items() if not member.startswith(FILES_PREFIX)
    }
    other_names = list(map(sanitize_line, recording.describe_unread_paths()))
    if lists_files:
        sections = {
            "Files that the guest read:": _format_files(read_sizes),
            "Files of which it has only the name, and perhaps the size and date:": other_names,
            "The run's directory and the kernel:": _format_files(own_sizes),
        }
    else:
        roots = (job.cwd, job.environment.get("HOME", "/"))
        run_sizes = [size for member, size in own_sizes.items() if member.startswith(RUN_PREFIX)]
        kernel_sizes = [size for member, size in own_sizes.items() if member.startswith("kernel/")]
        sections = {
            "Files that the guest read:": _format_directories(read_sizes, roots),
            "Other contents:": [
                _format_row(run_sizes, "the run's plan, history, logs, results and report"),
                _format_row(kernel_sizes, "the kernel, with its changes to Linux (GPL-2.0)"),
                f"{'':>8}  the names of {len(other_names):,} files that the guest only saw",
            ],
        }
    sections["Environment:"] = [
        sanitize_line(f"{name}={value}") for name, value in sorted(job.environment.items())
    ]

    lines = [format_block(title, rows) for title, rows in sections.items()]
    fields = {
        "Directory": sanitize_line(job.cwd),
        "CPU": sanitize_line(recording.cpu),
        "Review": "" if lists_files else _format_command("pack", str(bundle.path), "--list"),
        "Replay": _format_command("replay", str(bundle.path)),
    }
    lines += ["", "Anyone who gets the bundle can read all of this.", *format_fields(fields)]
    size = format_size(bundle.path.stat().st_size)
    heading = f"{bundle.path}  ({size}, unpacked {format_size(sum(bundle.sizes.values()))})"
    return format_block(heading, "\n".join(lines).split("\n"))


def _format_command(*arguments: str) -> str:
    return shlex.join([executable_name(), *arguments])


def _format_files(sizes: Mapping[str, int]) -> list[str]:
    return [f"{format_size(sizes[path]):>8}  {sanitize_line(path)}" for path in sorted(sizes)]


def _format_directories(sizes: Mapping[str, int], roots: tuple[str, ...]) -> list[str]:
    """Format one row for each directory. A row of few files names them."""
    groups: dict[PurePosixPath, dict[str, int]] = defaultdict(dict)
    for name, size in sizes.items():
        path = PurePosixPath("/", name.lstrip("/"))
        root = max(filter(path.parent.is_relative_to, roots), key=len, default="/")
        depth = len(PurePosixPath(root).parts) + SUMMARY_DEPTH
        directory = PurePosixPath(*path.parent.parts[:depth])
        groups[directory][str(path)] = size
    rows = []
    for directory, files in sorted(groups.items()):
        text = posixpath.commonpath([posixpath.dirname(name) for name in files])
        # A user's own files are the most likely to be private, and lie near the top.
        if len(files) <= MAX_NAMES_SHOWN or str(directory) in roots:
            names = sorted(map(posixpath.basename, files))
            text += f": {join_truncated(names, MAX_NAMES_SHOWN)}"
        rows.append(_format_row(list(files.values()), sanitize_line(text)))
    return rows


def _format_row(sizes: list[int], text: str) -> str:
    return f"{format_size(sum(sizes)):>8}  {pluralize(len(sizes), 'file'):<11}  {text}"
