"""Send Redis a few commands, and compare what it then has with a replica, or with a restart.

    python bench/findings/redis_same_state.py [SERVER]

SERVER defaults to `redis-server`, in version 7 or later, and may be Valkey's. The servers sync each
write, require a random password, and listen only on 127.0.0.1.
"""

from __future__ import annotations

import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any, NamedTuple

PASSWORD = secrets.token_hex(16)
MAX_WAIT_S = 30
LIFETIME_S = 2


class Experiment(NamedTuple):
    """Commands, the query that shows their effect, and the copies in which to look for it."""

    name: str
    commands: str
    query: str
    copies: tuple[str, ...]


EXPIRING_FIELD = f"HSET k f old; HEXPIRE k {LIFETIME_S} FIELDS 1 f"
ONE_PENDING = "XADD k 1-1 f v; XGROUP CREATE k g 0; XREADGROUP GROUP g c STREAMS k >"
EMPTY_GROUP = "XGROUP CREATE k g $ MKSTREAM"
# Too many members for the compact encoding. Their scores are not in the order of their names.
MIXED_SCORES = " ".join(f"{number * 37 % 500} m{number:03}" for number in range(500))
LATE = ("late restart", "late replica")
BOTH = ("restart", "replica")
EXPERIMENTS = (
    Experiment("HPERSIST", f"{EXPIRING_FIELD}; HPERSIST k FIELDS 1 f", "HGET k f", LATE),
    Experiment("HGETEX", f"{EXPIRING_FIELD}; HGETEX k PERSIST FIELDS 1 f", "HGET k f", LATE),
    Experiment("HSETEX", f"{EXPIRING_FIELD}; HSETEX k FXX FIELDS 1 f new", "HGET k f", LATE),
    Experiment("pending", f"{ONE_PENDING}; XDEL k 1-1", "XPENDING k g", ("rewrite",)),
    Experiment("trim", "XADD k 1-1 f v; XADD k DELREF MINID ~ 2 * f v", "XLEN k", BOTH),
    Experiment("ACKED", "XADD k 1-1 f v; XADD k ACKED MINID ~ 2 * f v", "XLEN k", BOTH),
    Experiment(
        "entries added",
        f"XADD k 1-1 f v; XSETID k 1-1 ENTRIESADDED {2**63 - 1}; XADD k 2-1 f v",
        "XINFO STREAM k",
        ("rewrite",),
    ),
    Experiment(
        "producer",
        "XADD k IDMP p i * f v; XTRIM k MAXLEN 0",
        "EVAL redis.call('XADD','k','IDMP','p','i','*','f','v')return(redis.call('XLEN','k')) 0",
        ("rewrite",),
    ),
    Experiment("BITFIELD", "BITFIELD k OVERFLOW FAIL SET u8 0 300", "EXISTS k", BOTH),
    Experiment("by name", f"ZADD k {MIXED_SCORES}; ZREMRANGEBYLEX k [m250 +", "ZCARD k", BOTH),
    Experiment("XAUTOCLAIM", f"{EMPTY_GROUP}; XAUTOCLAIM k g c 0 0", "XINFO GROUPS k", BOTH),
    Experiment("XCLAIM", f"{EMPTY_GROUP}; XCLAIM k g c 0 1-1", "XINFO GROUPS k", BOTH),
    Experiment(
        "XREADGROUP", f"{EMPTY_GROUP}; XREADGROUP GROUP g c STREAMS k >", "XINFO GROUPS k", BOTH
    ),
)


class ErrorReply(str):
    """The text of an error."""


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + MAX_WAIT_S
    while time.monotonic() < deadline:
        with suppress(ConnectionError):
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError("the server did not get ready")


class Server:
    """A server that ends with `stack`."""

    def __init__(self, stack: ExitStack, program: str, *options: str) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.port = listener.getsockname()[1]
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        self._stack = stack
        self._command = [
            *(program, "--bind", "127.0.0.1", "--port", str(self.port), "--dir", directory),
            *("--requirepass", PASSWORD, "--masterauth", PASSWORD, "--save", ""),
            *("--appendonly", "yes", "--appendfsync", "always", "--aof-use-rdb-preamble", "no"),
            *("--repl-diskless-sync-delay", "0", *options),
        ]
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(self._command, stdout=subprocess.DEVNULL)
        self._stack.callback(self.kill)
        wait_until(lambda: self.call("PING") == ["PONG"])

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def call(self, commands: str) -> list[Any]:
        """Send commands that are separated by "; ", and return all replies."""
        lines = [f"AUTH {PASSWORD}", *commands.split("; "), "QUIT"]
        with socket.create_connection(("127.0.0.1", self.port), MAX_WAIT_S) as connection:
            for words in map(str.split, lines):
                arguments = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
                connection.sendall(f"*{len(words)}\r\n{arguments}".encode())
            replies = []
            with connection.makefile("rb") as file:
                while file.peek():
                    replies.append(read_reply(file))
        return replies[1:-1]


def read_reply(file: Any) -> Any:
    line = file.readline().decode()
    kind = line[0]
    text = line[1:-2]
    if kind in "$*" and text == "-1":
        return None
    if kind == "$":
        return file.read(int(text) + 2)[:-2].decode()
    if kind == "*":
        return [read_reply(file) for _ in range(int(text))]
    return ErrorReply(text) if kind == "-" else text


def compare(stack: ExitStack, program: str, experiment: Experiment, copy: str) -> str:
    """Return how the answer of a copy differs from that of the server that ran the commands."""
    primary = other = Server(stack, program)
    if copy.endswith("replica"):
        other = Server(stack, program, "--replicaof", "127.0.0.1", str(primary.port))
        wait_until(lambda: primary.call("SET ready 1; WAIT 1 500")[1] == "1")
        if copy in LATE:
            other.process.send_signal(signal.SIGSTOP)
    if any(isinstance(reply, ErrorReply) for reply in primary.call(experiment.commands)):
        return "not supported"
    if copy in LATE:
        time.sleep(LIFETIME_S + 0.5)
    (expected,) = primary.call(experiment.query)

    if copy == "rewrite":
        primary.call("BGREWRITEAOF")
        wait_until(lambda: "aof_rewrite_in_progress:0" in primary.call("INFO persistence")[0])
    if other is primary:
        primary.kill()
        primary.start()
    else:
        other.process.send_signal(signal.SIGCONT)
        wait_until(lambda: primary.call("SET done 1; WAIT 1 500")[1] == "1")
    (actual,) = other.call(experiment.query)
    return "same" if actual == expected else f"DIFFERS: {expected} became {actual}"


def main(program: str = "redis-server") -> None:
    subprocess.run([program, "--version"], check=True)
    for experiment in EXPERIMENTS:
        for copy in experiment.copies:
            with ExitStack() as stack:
                print(f"{experiment.name}, {copy}: {compare(stack, program, experiment, copy)}")
    with ExitStack() as stack:
        replies = Server(stack, program).call("SET k old; SET k new IFDNE 0 GET")[1:]
        print(f"The replies to one SET with a malformed digest: {replies}")


if __name__ == "__main__":
    main(*sys.argv[1:])
