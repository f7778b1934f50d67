"""The reaper: a process that ends every node and proxy when their controller is gone.

It reads "+pid mark" and "-pid" lines from a pipe whose other end only the controller holds, and
"!command" and "~command" lines: what is to be run at the end, and what is not any more (a JSON list
of words). At the end of that file, however the controller died, it kills every process that it was
told of and not told to forget, with all its descendants, stopped ones too, and then runs those
commands, the last first. Started by path, not as a module: it needs little more than the standard
library and must be up in a few milliseconds.
"""

from __future__ import annotations

import os
import select
import signal
import sys

LOOK_EVERY = 0.5  # seconds between looks at the parent
COMMAND_LIMIT = 5  # seconds for a command


def main() -> None:
    """Watch standard input until its end, then kill and undo."""
    for name in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(name, signal.SIG_IGN)
    # Import now: the file may be gone by the time the controller exits.
    from weaklink.harness.drivers.live.hosts import process_tree

    roots, commands = watch(int(sys.argv[1]))
    if roots:
        try:
            process_tree.end(list(roots.items()))
        except TimeoutError:
            pass  # one that the machine does not let go of, even so
    if commands:
        undo(commands[::-1])


def watch(controller: int) -> tuple[dict[int, str], list[bytes]]:
    """The processes (their marks by pid) and the commands that are left when the controller is
    gone."""
    roots: dict[int, str] = {}
    commands: list[bytes] = []
    rest = b""
    while True:
        # A fork of the controller could hold the pipe open: hence the look at the parent as well.
        # What it wrote before it died is still read.
        orphaned = os.getppid() != controller
        if not select.select([0], [], [], 0 if orphaned else LOOK_EVERY)[0]:
            if orphaned:
                return roots, commands
            continue
        data = os.read(0, 4096)
        if not data:
            return roots, commands
        *lines, rest = (rest + data).split(b"\n")
        for line in lines:
            what, word = line[:1], line[1:]
            if what == b"!":
                commands.append(word)
            elif what == b"+":
                pid, mark = word.decode().split(" ")
                roots[int(pid)] = mark
            elif what == b"-":
                roots.pop(int(word), None)
            elif word in commands:
                commands.remove(word)


def undo(commands: list[bytes]) -> None:
    """Run these commands, even where one fails."""
    import json  # not needed by most, who end long before they are up
    import subprocess

    for command in commands:
        try:
            subprocess.run(
                json.loads(command),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                timeout=COMMAND_LIMIT,
                check=False,
            )
        except (OSError, subprocess.SubprocessError):
            continue


if __name__ == "__main__":
    main()
