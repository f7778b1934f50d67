"""Find the inputs of simulated programs that the seed does not determine.

The libc shim appends a line "KIND PATH" to its host's log in the workspace for each library that a
program has loaded ("library"), and for each library whose own threads did work ("threads").
"""

from __future__ import annotations

import functools
import mmap
import os
import re
import struct
from collections.abc import Iterator, Mapping
from pathlib import Path

from weaklink.apps.codes import AppNoteCode
from weaklink.apps.simulation import seccomp
from weaklink.apps.simulation.fs_isolation import FileSystemView
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.base.text import join_truncated

NATIVE_LOG_SUFFIX = ".native"
MAX_LISTED_NAMES = 5
RANDOM_ADDRESSES_MESSAGE = (
    "address randomization (ASLR) cannot be turned off on this machine, so object IDs and the "
    "order of sets of objects differ in a replay. Allow the `personality` system call; in Docker, "
    "use --security-opt seccomp=unconfined"
)

# The operating system's libraries are not scanned. The shim replaces libstdc++'s random_device.
_UNSCANNED_LIBRARY = re.compile(r"(/usr)?/lib(64)?/(?!.*-packages/)|.*/(libstdc\+\+|lib-dynload/)")
_OPENSSL_MARKER = b"OPENSSL_ia32cap"  # OpenSSL contains RDRAND, but is seeded by the system.
# An x86-64 `mov` of a constant, or between a register and a ModRM operand.
_MOV = (
    rb"(?:[\x40-\x4f]?(?:[\xb8-\xbf]....|[\x89\x8b](?:"
    rb"[\x04\x0c\x14\x1c\x24\x2c\x34\x3c].|[\x44\x4c\x54\x5c\x64\x6c\x74\x7c]..|"
    rb"[\x05\x0d\x15\x1d\x25\x2d\x35\x3d]....|[\x40-\x7f].|[\x00-\x3f\xc0-\xff])))"
)
_READS_CARRY = rb"(?:[\x72\x73]|[\x40-\x4f]?\x0f[\x42\x43\x82\x83\x92\x93])"  # jc, cmovc or setc.
# The three bytes of RDRAND and RDSEED also occur inside jump offsets. A real instruction is
# followed by a test of the carry flag, which reports success. RDRAND rarely fails, so careless code
# just stores or returns its result.
_RANDOM_INSTRUCTION = rb"\x0f\xc7(?:[\xf0-\xff]%s{0,3}%s|[\xf0-\xf7](?:%s|\xc3))" % (
    _MOV,
    _READS_CARRY,
    _MOV,
)
_ELF_X86_64 = 62
_EXECUTABLE_SECTION = 0x4
_ELF_HEADER = struct.Struct("<18xH20xQ10xHH")  # Machine; offset, size and count of section headers.
_SECTION_HEADER = struct.Struct("<8xQ8xQQ")  # Flags, offset and size.


def find_sources(workspace: Path, view: FileSystemView) -> list[RunNote]:
    """Return a note for each source of nondeterminism in the simulation that uses `workspace`."""
    threaded: dict[str, set[str]] = {}  # The hosts, by library.
    random: dict[str, set[str]] = {}
    for log in workspace.glob(f"*{NATIVE_LOG_SUFFIX}"):
        for line in set(os.fsdecode(log.read_bytes()).splitlines()):
            kind, _, path = line.partition(" ")
            if kind == "threads":
                threaded.setdefault(os.path.basename(path), set()).add(log.stem)
            elif uses_hardware_randomness(view.to_real_path(path)):
                random.setdefault(os.path.basename(path), set()).add(log.stem)
    notes = []
    if threaded:
        message = (
            f"native threads of {_format_libraries(threaded)} ran outside the simulator's "
            "scheduler, so a replay may differ. Configure the library to use only the calling "
            "thread"
        )
        notes.append(RunNote(AppNoteCode.NATIVE_THREADS, message))
    if random:
        message = (
            f"{_format_libraries(random)} can read the processor's random number generator (RDRAND "
            "or RDSEED), so a replay may differ. Give the library a fixed seed"
        )
        notes.append(RunNote(AppNoteCode.HARDWARE_RANDOMNESS, message))
    if not seccomp.has_fixed_addresses():
        notes.append(RunNote(AppNoteCode.RANDOM_ADDRESSES, RANDOM_ADDRESSES_MESSAGE))
    if view.unstable_reason:
        message = (
            "the paths of {data}, HOME and TMPDIR differ in each run, so a replay differs if a "
            f"program sends, logs or hashes them: {view.unstable_reason}"
        )
        notes.append(RunNote(AppNoteCode.UNSTABLE_PATHS, message))
    return notes


def _format_libraries(hosts_by_library: Mapping[str, set[str]]) -> str:
    """Format libraries with their hosts, as in "libfoo.so (on n1, n2)"."""
    names = [
        f"{library} (on {join_truncated(sorted(hosts), MAX_LISTED_NAMES)})"
        for library, hosts in sorted(hosts_by_library.items())
    ]
    return join_truncated(names, MAX_LISTED_NAMES)


def uses_hardware_randomness(library: str) -> bool:
    """Return whether the code of an x86-64 shared library contains RDRAND or RDSEED."""
    if _UNSCANNED_LIBRARY.match(library):
        return False
    try:
        return _scan_library(library, os.stat(library).st_mtime_ns)
    except (OSError, ValueError, struct.error):  # The file was deleted or replaced.
        return False


@functools.lru_cache(4096)
def _scan_library(path: str, modified_ns: int) -> bool:
    """Return whether the shared library at `path` uses the RDRAND or RDSEED instruction.

    A library that contains OpenSSL does not count, because OpenSSL takes its seed from the system.
    `modified_ns` is the file's modification time, which only serves as part of the cache key.
    """
    pattern = re.compile(_RANDOM_INSTRUCTION, re.DOTALL)
    with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
        is_found = any(pattern.search(data, start, end) for start, end in _code_ranges(data))
        return is_found and data.find(_OPENSSL_MARKER) < 0


def _code_ranges(elf: mmap.mmap) -> Iterator[tuple[int, int]]:
    """Yield the start and end of each executable section, if the file is for x86-64."""
    machine, table, entry_size, count = _ELF_HEADER.unpack_from(elf)
    for index in range(count if machine == _ELF_X86_64 else 0):
        flags, start, size = _SECTION_HEADER.unpack_from(elf, table + index * entry_size)
        if flags & _EXECUTABLE_SECTION:
            yield start, start + size
