"""What a program's own help says: which option takes its port, and how others are written.

It is a stranger's text, in whatever form. So nothing here is certain: it is proposed, or tried.
"""

from __future__ import annotations

import itertools
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Sequence

from weaklink.harness.base.log import log_command
from weaklink.harness.drivers.live.hosts.child_env import child_environment, private_home
from weaklink.harness.drivers.live.hosts.scratch import ScratchDirectory

LIMIT = 5.0  # seconds; some start instead of saying anything
OPTION = re.compile(r"(?<![\w-])(--?[A-Za-z][\w-]*)")
LISTENING = ("port", "listen", "bind", "addr", "address")  # the most telling first
AN_ADDRESS = re.compile(r"(\w+=)?(\w+://)?[\w.-]+:\d{2,5}\b")


def manual(command: Sequence[str]) -> str:
    """What the program says of itself when it is asked; "" where it does not."""
    words = [*itertools.takewhile(lambda word: not word.startswith("-"), command), "--help"]
    words = [word for word in words if "{" not in word]
    log_command("local", words)
    # A file, because a pipe would stay open as long as any descendant lives.
    with tempfile.TemporaryFile() as said, ScratchDirectory() as home:
        try:
            process = subprocess.Popen(
                words,
                stdin=subprocess.DEVNULL,
                stdout=said,
                stderr=said,
                env=child_environment(words, private_home(str(home))),
                start_new_session=True,
            )
        except OSError:
            return ""
        try:
            process.wait(LIMIT)
        except subprocess.TimeoutExpired:
            pass
        finally:
            try:
                os.killpg(process.pid, signal.SIGKILL)
            except ProcessLookupError:
                pass
            process.wait()
        said.seek(0)
        return said.read(200_000).decode(errors="replace")


def lines_about(text: str, *words: str) -> list[str]:
    """Its first lines on this.

    >>> lines_about("-v  be loud\\n-p <num>  port to listen at", "port", "listen")
    ['-p <num>  port to listen at']
    """
    about = re.compile(rf"(?<![^\W_])(?:{'|'.join(words)})", re.IGNORECASE)
    return [line.strip() for line in text.splitlines() if about.search(line)][:8]


def takes_port(text: str) -> str:
    """The option that a port is given to, with `{client}` in its place; "" where none looks so.

    >>> takes_port("-l, --listen=<addr>  where\\n-p, --port=<num>  TCP port (default: 11211)")
    '--port={client}'
    >>> takes_port(" -l ADDR   listen on address\\n -p PORT   listen on port")
    '-p {client}'
    >>> takes_port("--listen-urls 'http://localhost:2379'  List of URLs to listen on.")
    '--listen-urls http://{address}:{client}'
    """
    found = [
        (rank, place, _with_value(line, name))
        for place, line in enumerate(text.splitlines())
        for name in OPTION.findall(line[:60])
        if (rank := _rank(name, line)) is not None
    ]
    return min(found)[-1] if found else ""


def _rank(name: str, line: str) -> tuple[int, int] | None:
    """How surely an option is the port's: by its own name, or by what is said of a letter."""
    own = name.strip("-").lower()
    if re.search("peer|metric|advertise|admin|debug", own):  # not where clients come
        return None
    for place, word in enumerate(LISTENING):
        if own == word:
            return place, 0
        if len(own) == 1 and re.search(rf"\b{word}\b", line, re.IGNORECASE) and own == word[0]:
            return place, 1
        if word in re.split(r"[-_]", own):
            return place, 2
    return None


def _with_value(line: str, name: str) -> str:
    joint = "=" if f"{name}=" in line else " "
    if "port" in name or (len(name) == 2 and re.search(r"\bport\b", line, re.IGNORECASE)):
        return f"{name}{joint}{{client}}"
    url = re.search(r"\w+://", line)
    return f"{name}{joint}{url[0] if url else ''}{{address}}:{{client}}"


def form_of_peers(text: str, option: str) -> str:
    """How this option wants other nodes to be written, by the example or default that the help has
    of it, with `{port}` for the port; "" where it has none.

    >>> form_of_peers("--initial-cluster 'default=http://localhost:2380'", "--initial-cluster")
    '{node}=http://{address}:{port}'
    """
    name = re.search(rf"(?<![\w-])--?{re.escape(option.lstrip('-'))}(?![\w-])", text)
    found = AN_ADDRESS.search(text, name.end(), name.end() + 200) if name else None
    if found is None:
        return ""
    return f"{'{node}=' if found[1] else ''}{found[2] or ''}{{address}}:{{port}}"


def forms_of_peers(text: str, option: str) -> Iterator[str]:
    """All usual forms, the likeliest first."""
    usual = [
        f"{name}{url}{{address}}:{{port}}" for name in ("{node}=", "") for url in ("", "http://")
    ]
    yield from dict.fromkeys(filter(None, (form_of_peers(text, option), *usual)))
