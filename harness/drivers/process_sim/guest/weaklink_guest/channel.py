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

    class GuestSettings(TypedDict, total=False):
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


SIMULATOR_ENV_VAR = "WEAKLINK_WORLD"  # "DOOR:NUMBER": the door's path, and this process's number
FIRST_READ_SIZE, READ_SIZE = 4096, 1 << 18  # bytes that are read first, and then
FIRST_CHANNEL_FD = 900  # of the descriptors that lines take, out of a program's way

_read, _write, _exit, _close, _dup2 = os.read, os.write, os._exit, os.close, os.dup2
_Socket, _UNIX, _STREAM = _socket.socket, _socket.AF_UNIX, _socket.SOCK_STREAM
# as the protocol, without which a process may have no sockets (see confined.py)
ALLOWED_PROTOCOL = 1

socket_path, sim_pid = "", 0
outbox: list[tuple[object, ...]] = []  # what goes with the next frame
settings: "GuestSettings" = {}  # what the world says of this process: host, seed, names of others, ...
fd = -1


def connect(new_pid: int) -> None:
    """Connect as this process; a child that was forked leaves its parent's line."""
    global fd, sim_pid
    sim_pid = new_pid
    sock = _Socket(_UNIX, _STREAM, ALLOWED_PROTOCOL)
    sock.connect(socket_path)
    if fd >= 0:
        _close(fd)
    fd = _dup2(sock.fileno(), FIRST_CHANNEL_FD + new_pid % 100, inheritable=False)
    sock.close()
    _write(fd, new_pid.to_bytes(4, "little"))


def read_frame(fd: int) -> "Any":
    """The next frame, after which nothing comes unasked."""
    data = b""
    while len(data) < 4 or len(data) < 4 + int.from_bytes(data[:4], "little"):
        chunk = _read(fd, READ_SIZE if data else FIRST_READ_SIZE)
        if not chunk:
            _exit(0)  # the world has ended
        data += chunk
    return marshal.loads(data[4:])


def write_frame(fd: int, message: "Any") -> None:
    """Send a frame."""
    frame = marshal.dumps(message, 4)
    frame = len(frame).to_bytes(4, "little") + frame
    while frame:
        try:
            frame = frame[_write(fd, frame) :]
        except OSError:
            _exit(0)  # the world has ended


def send(kind: str, until: "int | None" = None) -> None:
    """Send what is in the outbox, and why."""
    messages = outbox[:]
    del outbox[: len(messages)]  # what is collected meanwhile may close its sockets
    write_frame(fd, (kind, until, messages))


def receive() -> "tuple[int, list[Any]]":
    """Stand still until the next turn, or answer: `(now, items)`."""
    frame: tuple[int, list[Any]] = read_frame(fd)
    return frame


def request(*message: object) -> "Any":
    """The world's answer to a question."""
    outbox.append(message)
    send("ask")
    return receive()[1][0]


def choose(label: str, bound: int) -> int:
    """A number of the world's schedule, of which 0 is the ordinary thing."""
    choice: int = request("choose", label, bound) if settings["is_scheduled"] else 0
    return choice


def add_note(text: str) -> None:
    """Have the run's reader told."""
    outbox.append(("note", text))


def await_kill(kill_point: str) -> "NoReturn":
    """The process has come to the point at which it is to be killed: the world does so."""
    outbox.append(("doomed", kill_point))  # behind all that was sent before
    while True:
        send("wait")
        receive()


def initialize() -> int:
    """Come in, and wait for the first turn, which brings the settings. Returns the time."""
    global socket_path, settings
    socket_path, _, pid_text = os.environ[SIMULATOR_ENV_VAR].rpartition(":")
    connect(int(pid_text))
    now, [settings] = receive()
    return now
