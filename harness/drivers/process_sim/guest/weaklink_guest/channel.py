"""The line to the world outside: the only way in which anything comes from there.

A process connects to the world's door and says which one it is. From then on it runs only when it
is its turn: it stands still until `(now, items)` comes, thinks, and says `(kind, until, items)`:

    "wait"  nothing is left to do before `until` (ns, or None), unless something arrives
    "ask"   it needs an answer at once, for which no time passes
    "end"   it ends, and hears no more

Frames are marshalled, so a program may run another version of Python than the world."""

import _socket
import marshal
import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, NoReturn, TypedDict

    class Settings(TypedDict, total=False):
        """What the simulator sends a process in its first turn (see guest_acceptor.py)."""

        host: str
        folder: str
        is_kept: bool
        watched: tuple[bool, bool]
        address: str
        names: dict[str, str]
        wall: int
        fsync: int
        seed: str
        parent: int
        is_scheduled: bool
        is_held: bool


VARIABLE = "WEAKLINK_WORLD"  # "DOOR:NUMBER": the door's path, and this process's number
SMALL, LARGE = 4096, 1 << 18  # bytes that are read first, and then
FIRST = 900  # of the descriptors that lines take, out of a program's way

_read, _write, _exit, _close, _dup2 = os.read, os.write, os._exit, os.close, os.dup2
_Socket, _UNIX, _STREAM = _socket.socket, _socket.AF_UNIX, _socket.SOCK_STREAM
OURS = 1  # as the protocol, without which a process may have no sockets (see confined.py)

door, process = "", 0
outbox: list[tuple[object, ...]] = []  # what goes with the next frame
me: "Settings" = {}  # what the world says of this process: host, seed, names of others, ...
fd = -1


def come_in(number: int) -> None:
    """Connect as this process; a child that was forked leaves its parent's line."""
    global fd, process
    process = number
    line = _Socket(_UNIX, _STREAM, OURS)
    line.connect(door)
    if fd >= 0:
        _close(fd)
    fd = _dup2(line.fileno(), FIRST + number % 100, inheritable=False)
    line.close()
    _write(fd, number.to_bytes(4, "little"))


def read(fd: int) -> "Any":
    """The next frame, after which nothing comes unasked."""
    data = b""
    while len(data) < 4 or len(data) < 4 + int.from_bytes(data[:4], "little"):
        part = _read(fd, LARGE if data else SMALL)
        if not part:
            _exit(0)  # the world has ended
        data += part
    return marshal.loads(data[4:])


def write(fd: int, what: "Any") -> None:
    """Send a frame."""
    frame = marshal.dumps(what, 4)
    frame = len(frame).to_bytes(4, "little") + frame
    while frame:
        try:
            frame = frame[_write(fd, frame) :]
        except OSError:
            _exit(0)  # the world has ended


def say(kind: str, until: "int | None" = None) -> None:
    """Send what is in the outbox, and why."""
    said = outbox[:]
    del outbox[: len(said)]  # what is collected meanwhile may close its sockets
    write(fd, (kind, until, said))


def hear() -> "tuple[int, list[Any]]":
    """Stand still until the next turn, or answer: `(now, items)`."""
    frame: tuple[int, list[Any]] = read(fd)
    return frame


def ask(*question: object) -> "Any":
    """The world's answer to a question."""
    outbox.append(question)
    say("ask")
    return hear()[1][0]


def choose(what: str, below: int) -> int:
    """A number of the world's schedule, of which 0 is the ordinary thing."""
    choice: int = ask("choose", what, below) if me["is_scheduled"] else 0
    return choice


def note(sentence: str) -> None:
    """Have the run's reader told."""
    outbox.append(("note", sentence))


def doomed(point: str) -> "NoReturn":
    """The process has come to the point at which it is to be killed: the world does so."""
    outbox.append(("doomed", point))  # behind all that was sent before
    while True:
        say("wait")
        hear()


def begin() -> int:
    """Come in, and wait for the first turn, which brings the settings. Returns the time."""
    global door, me
    door, _, number = os.environ[VARIABLE].rpartition(":")
    come_in(int(number))
    now, [me] = hear()
    return now
