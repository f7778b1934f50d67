"""Guess a program's port option and peer address format from its `--help` output.

Help text has no fixed format, so these are heuristics. Callers try or suggest the results.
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
from weaklink.harness.drivers.live.hosts.child_env import child_environment, private_home_variables
from weaklink.harness.drivers.live.hosts.scratch_directory import ScratchDirectory

HELP_TIMEOUT_S = 5.0  # Some programs ignore --help and start serving.
OPTION_PATTERN = re.compile(r"(?<![\w-])(--?[A-Za-z][\w-]*)")
PORT_KEYWORDS = ("port", "listen", "bind", "addr", "address")  # Strongest evidence first.
ADDRESS_PATTERN = re.compile(r"(\w+=)?(\w+://)?[\w.-]+:\d{2,5}\b")


def read_help_text(command: Sequence[str]) -> str:
    """Return the output of running the program with `--help`, or "" if it cannot be run."""
    argv = [*itertools.takewhile(lambda arg: not arg.startswith("-"), command), "--help"]
    argv = [arg for arg in argv if "{" not in arg]
    log_command("local", argv)
    # A file, because a pipe would stay open as long as any descendant lives.
    with tempfile.TemporaryFile() as output, ScratchDirectory() as home:
        try:
            process = subprocess.Popen(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env=child_environment(argv, private_home_variables(str(home))),
                start_new_session=True,
            )
        except OSError:
            return ""
        try:
            process.wait(HELP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            pass
        finally:
            try:
                os.killpg(process.pid, signal.SIGKILL)
            except ProcessLookupError:
                pass
            process.wait()
        output.seek(0)
        return output.read(200_000).decode(errors="replace")


def find_matching_lines(help_text: str, *keywords: str) -> list[str]:
    r"""Return up to 8 lines that have a word starting with one of the keyword patterns.

    >>> find_matching_lines("-v  be loud\n-p <num>  port to listen at", "port", "listen")
    ['-p <num>  port to listen at']
    """
    pattern = re.compile(rf"(?<![^\W_])(?:{'|'.join(keywords)})", re.IGNORECASE)
    return [line.strip() for line in help_text.splitlines() if pattern.search(line)][:8]


def guess_port_option(help_text: str) -> str:
    r"""Guess from a program's `--help` output which option sets its client port.

    Return the option with placeholders for its value, or "" if none is found.

    >>> guess_port_option("-l, --listen=<addr>  where\n-p, --port=<num>  TCP port (default: 11211)")
    '--port={client}'
    >>> guess_port_option(" -l ADDR   listen on address\n -p PORT   listen on port")
    '-p {client}'
    >>> guess_port_option("--listen-urls 'http://localhost:2379'  List of URLs to listen on.")
    '--listen-urls http://{address}:{client}'
    """
    candidates = [
        (rank, line_number, _format_port_option(line, name))
        for line_number, line in enumerate(help_text.splitlines())
        for name in OPTION_PATTERN.findall(line[:60])
        if (rank := _rank_port_option(name, line)) is not None
    ]
    return min(candidates)[-1] if candidates else ""


def _rank_port_option(option: str, line: str) -> tuple[int, int] | None:
    """Return a sort key for how likely an option sets the client port, or None if it does not.

    Lower is more likely. The key is the index in PORT_KEYWORDS and the kind of match: 0 for the
    whole name, 1 for a one-letter option whose description has the keyword, and 2 for part of the
    name.
    """
    bare_name = option.strip("-").lower()
    if re.search("peer|metric|advertise|admin|debug", bare_name):  # Not the client port.
        return None
    for index, keyword in enumerate(PORT_KEYWORDS):
        if bare_name == keyword:
            return index, 0
        if (
            len(bare_name) == 1
            and re.search(rf"\b{keyword}\b", line, re.IGNORECASE)
            and bare_name == keyword[0]
        ):
            return index, 1
        if keyword in re.split(r"[-_]", bare_name):
            return index, 2
    return None


def _format_port_option(line: str, option: str) -> str:
    """Append placeholders for a port or address to an option, as in "--port={client}".

    `line` is the option's line in the help text, which shows the expected syntax.
    """
    separator = "=" if f"{option}=" in line else " "
    if "port" in option or (len(option) == 2 and re.search(r"\bport\b", line, re.IGNORECASE)):
        return f"{option}{separator}{{client}}"
    url = re.search(r"\w+://", line)
    return f"{option}{separator}{url[0] if url else ''}{{address}}:{{client}}"


def guess_peer_format(help_text: str, option: str) -> str:
    """Guess the format of an option's peer addresses from an example in the help text.

    `{port}` stands for the port. Return "" if the help text has no example for the option.

    >>> guess_peer_format("--initial-cluster 'default=http://localhost:2380'", "--initial-cluster")
    '{node}=http://{address}:{port}'
    """
    option_match = re.search(rf"(?<![\w-])--?{re.escape(option.lstrip('-'))}(?![\w-])", help_text)
    example = (
        ADDRESS_PATTERN.search(help_text, option_match.end(), option_match.end() + 200)
        if option_match
        else None
    )
    if example is None:
        return ""
    return f"{'{node}=' if example[1] else ''}{example[2] or ''}{{address}}:{{port}}"


def candidate_peer_formats(help_text: str, option: str) -> Iterator[str]:
    """Yield templates to try for a peer's address, such as "{node}=http://{address}:{port}".

    A template guessed from the help text of `option` comes first, followed by common ones.
    """
    common_formats = [
        f"{name}{scheme}{{address}}:{{port}}"
        for name in ("{node}=", "")
        for scheme in ("", "http://")
    ]
    yield from dict.fromkeys(filter(None, (guess_peer_format(help_text, option), *common_formats)))
