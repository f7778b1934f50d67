"""The connection to the simulator, which is a guest's only source of input.

A process connects to the simulator's socket and sends its simulated PID. After that it runs only
during its turns. It blocks until it receives `(now, events)`, computes, and then sends `(kind,
until, messages)`. The kinds are:

    "wait"  It is idle until the time `until` (in ns, or None), or until input arrives.
    "ask"   It needs an immediate response. No simulated time passes.
    "exec"  It is about to call exec, and will connect again.
    "end"   It is exiting, and receives no more input.

Frames use `marshal`, so the guest and the simulator may run different versions of Python.
"""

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
        native_log: str
        is_kept: bool
        watched: tuple[bool, bool]
        address: str
        names: dict[str, str]
        wall: int
        fsync: int
        seed: str
        pid: int
        generation: int
        parent: int
        shares_pipes: bool
        is_scheduled: bool
        is_held: bool
        tracks_steps: bool


SIMULATOR_ENV_VAR = "WEAKLINK_SIMULATOR"  # Its value is "SOCKET_PATH:SIM_PID".
FIRST_READ_SIZE = 4096  # In bytes.
READ_SIZE = 1 << 18
FIRST_CHANNEL_FD = 900  # High, to stay clear of the program's descriptors.

_read = os.read
_write = os.write
_exit = os._exit
_close = os.close
_dup2 = os.dup2
_Socket = _socket.socket
_UNIX = _socket.AF_UNIX
_STREAM = _socket.SOCK_STREAM
# The seccomp filter allows only Unix sockets with this protocol number (see seccomp.py).
ALLOWED_PROTOCOL = 1

socket_path = ""
sim_pid = 0
outbox: list[tuple[object, ...]] = []  # Messages for the next frame.
settings: "GuestSettings" = {}
fd = -1


def connect(new_pid: int) -> None:
    """Connect this process to the simulator, identified by the simulated PID `new_pid`.

    A forked child also closes the connection that it inherited from its parent.
    """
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
    """Read one length-prefixed, marshalled message from `fd`. Exit the process at EOF.

    The peer never sends a second message before it gets a reply.
    """
    data = b""
    while len(data) < 4 or len(data) < 4 + int.from_bytes(data[:4], "little"):
        chunk = _read(fd, READ_SIZE if data else FIRST_READ_SIZE)
        if not chunk:
            _exit(0)  # The simulator has exited.
        data += chunk
    return marshal.loads(data[4:])


def write_frame(fd: int, message: "Any") -> None:
    """Write one length-prefixed, marshalled message to `fd`. Exit the process if that fails."""
    frame = marshal.dumps(message, 4)
    frame = len(frame).to_bytes(4, "little") + frame
    while frame:
        try:
            frame = frame[_write(fd, frame) :]
        except OSError:
            _exit(0)  # The simulator has exited.


def send(kind: str, until: "int | None" = None) -> None:
    """Send all queued messages to the simulator, and say what this process does next.

    `kind` is one of:

    - "wait": The process is idle until the time `until`.
    - "ask": The process needs a response.
    - "exec": The process is about to execute another program.
    - "end": The process is about to exit.
    """
    messages = outbox[:]
    del outbox[: len(messages)]  # Garbage collection may append "close" messages meanwhile.
    write_frame(fd, (kind, until, messages))


def receive() -> "tuple[int, list[Any]]":
    """Block until the simulator resumes this process, and return `(simulated_time, events)`."""
    frame: tuple[int, list[Any]] = read_frame(fd)
    return frame


def request(*message: object) -> "Any":
    """Send a request to the simulator, and return its response."""
    outbox.append(message)
    send("ask")
    return receive()[1][0]


def choose(label: str, bound: int) -> int:
    """Ask the simulator's seeded scheduler for a number, normally in `range(bound)`.

    `label` names the decision. The result 0 selects the default behavior.
    """
    choice: int = request("choose", label, bound) if settings["is_scheduled"] else 0
    return choice


def add_note(text: str) -> None:
    """Add a warning to the notes of the run."""
    outbox.append(("note", text))


def reject_program(reason: str, remedy: str) -> "NoReturn":
    """End the run with an error that says why this program cannot be simulated.

    An exception would not do: the program could catch it, or be blamed for the crash.
    """
    if fd < 0:
        if os.environ[SIMULATOR_ENV_VAR] == "template":
            _exit(1)  # The program then starts without this fork server, and reports the error.
        initialize()
    request("unsupported", reason, remedy)
    _exit(1)


def await_kill(kill_point: str) -> "NoReturn":
    """Block until the simulator kills this process, at the point that it chose for a crash.

    `kill_point` describes that point for the report, such as "after sending".
    """
    outbox.append(("kill point reached", kill_point))  # Earlier messages are still delivered.
    while True:
        send("wait")
        receive()


def initialize() -> int:
    """Connect to the simulator, store this process's settings, and return the simulated time."""
    global socket_path, settings, sim_pid
    socket_path, _, pid_text = os.environ[SIMULATOR_ENV_VAR].rpartition(":")
    connect(int(pid_text))
    now, [settings] = receive()
    sim_pid = settings["pid"]  # It differs if a shell runs several interpreters at once.
    return now
