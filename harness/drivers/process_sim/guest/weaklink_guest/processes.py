"""Processes of this host: their numbers, forks and ends.

A forked child, and one that runs Python, is a process of the same host with a line of its own; of
what they share, sockets that listen and connections, the world is told. Any other child is real,
and time stands still while somebody waits for it."""

import _posixsubprocess
import ast
import atexit
import errno
import fcntl
import os
import resource
import signal
import site
import time
from contextlib import suppress

from weaklink_guest import channel, clock, files, libc_hooks, signals, sockets, threads
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from typing import Any, NoReturn

    from _typeshed import StrOrBytesPath

_fork, _waitpid, _kill, _killpg, _exit = os.fork, os.waitpid, os.kill, os.killpg, os._exit
_execve, _spawn, _waitid = os.execve, os.posix_spawn, os.waitid
_fork_exec = _posixsubprocess.fork_exec
PIDFD_OPEN = 434  # the number of that call, which conda's Python lacks
INHERITED, PRELOADED = "WEAKLINK_SOCKETS", "LD_PRELOAD"
INSIDE = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
LAUNCHERS = (b"env", b"sh", b"bash", b"dash", b"nice", b"nohup", b"timeout", b"setsid")
SEPARATORS = bytes.maketrans(b"\"';&|()`", b" " * 8)  # of words, to a shell
ASKED = ("uname", "file", "ldconfig", "gcc", "ld", "objdump")  # by Python's own modules
ANSWER, PIPE_SIZE = 1 << 20, 1031  # bytes that these may say at once, and F_SETPIPE_SZ
PATIENCE_MS = 30_000  # for one of these to end
OURS = (channel.VARIABLE, INHERITED, PRELOADED)  # variables that children who are real do not get

_environment: dict[str, str] = {}  # these, as they were given
_children: dict[int, int] = {}  # real numbers, by those of the world
_real_children: dict[int, tuple[str, int]] = {}  # by number, the program and its pidfd
_ended: list[int] = []
# The threads that are in `fork`, and the number of the child once it has one.
_forking: "dict[threads.Thread, int | None]" = {}
parent = 0


def begin() -> None:
    """Take over what was left to this process by who has started it."""
    global parent
    _environment.update({name: os.environ.pop(name) for name in OURS if name in os.environ})
    if os.environ.pop(
        "WEAKLINK_HOME", None
    ):  # what it writes there is its own, as on a new machine
        if site.ENABLE_USER_SITE:
            os.environ.setdefault("PYTHONUSERBASE", site.getuserbase())
        os.environ["HOME"] = os.environ["TMPDIR"]
    parent = channel.me["parent"]
    files.is_shared = parent != 0
    if parent:
        files.take_over_standard()
    for state in ast.literal_eval(_environment.pop(INHERITED, "[]")):
        sockets.thaw(*state)


def fork() -> int:
    """os.fork. The child waits for its first turn."""
    me = threads.current
    _forking[me] = None
    try:
        child = _fork()
    finally:
        number = _forking.pop(me, None)
        if number:
            threads.unwatched -= 1
    if not child:
        return 0
    assert number is not None  # `_announce` has run.
    _children[number] = child
    channel.outbox.append(("started", number, child))
    return number


def _announce() -> None:
    """Just before a fork. Others' hooks have run by now, since they may wait for a lock. From here
    on no thread is held: the world expects the child at the end of this turn."""
    if threads.current not in _forking:
        return
    number = _forking[threads.current] = channel.ask("fork")
    threads.unwatched += 1
    files.is_shared = True
    channel.outbox += [("hold port", number, *place) for place in sockets.bound]
    channel.outbox += [("hold end", number, end) for end in sockets.ends]


def _begin() -> None:
    """In a child, which has its parent's memory and one thread. Others' hooks run after this, since
    they may start threads."""
    global parent
    if not (number := _forking.get(threads.current)):
        return
    _forking.clear()
    threads.unwatched -= 1
    parent = channel.process
    channel.outbox.clear()
    channel.come_in(number)
    _children.clear()
    _ended.clear()
    libc_hooks.doom(0)
    threads.main = threads.current
    threads.threads[:] = [threads.current]
    now, [settings] = channel.hear()
    channel.me.update(settings)
    clock.move(now)
    clock.seed(settings["seed"])


def _runs_python(words: list[bytes], paths: list[bytes], depth: int = 2) -> bool:
    """Whether a command runs Python: by itself, as a script that names it, or by way of a shell or
    its kind that is told to start such a one."""
    path = next((path for path in paths if os.path.isfile(path)), b"")
    if os.path.basename(path).startswith(b"python"):
        return True
    lines = words[1:] if os.path.basename(path) in LAUNCHERS else _script(path)
    told = dict.fromkeys(b" ".join(lines).translate(SEPARATORS).split())
    if any(os.path.basename(word).startswith(b"python") for word in told):
        return True
    folders = [b"", *map(os.fsencode, os.get_exec_path())] if depth else []
    places = ([os.path.join(folder, word) for folder in folders] for word in told)
    return any(_runs_python([], paths, depth - 1) for paths in places if paths)


def _script(path: bytes) -> list[bytes]:
    """The lines by which a script may start something: its first, and the commands of a shell."""
    try:
        with open(path, "rb") as script:
            first, *rest = script.read(1 << 16).split(b"\n")
    except OSError:
        return []
    head = [first[2:]] if first.startswith(b"#!") else []
    if not (path.endswith(b".sh") or (head and first.rstrip().endswith(b"sh"))):
        return head
    return head + [one for one in (first, *rest) if not one.strip().startswith(b"#")]


def _started_real(pid: int, path: "StrOrBytesPath", pipe_in: int = -1, pipe_out: int = -1) -> None:
    """Take note of a child that is not simulated. Time goes on once it has ended, or rests. One
    that Python asks ends before anything else happens, so that its speed cannot change the run."""
    over = clock.floor.syscall(PIDFD_OPEN, pid, 0)
    program, _ = _real_children[pid] = os.path.basename(os.fsdecode(path)), over
    files.direct.add(over)
    if program in ASKED and pipe_in < 0:
        with suppress(OSError):  # there is no such pipe
            fcntl.fcntl(pipe_out, PIPE_SIZE, ANSWER)
        files.state(over, PATIENCE_MS)
    else:
        channel.note(f"its child {program} is not simulated")
        files.state(over)


def _check_options(words: list[bytes]) -> None:
    """Raises OSError for options by which Python would not find what simulates it."""
    for word in words[1:] if b"python" in os.path.basename(words[0]) else ():
        if word[:1] != b"-" or word[1:2] in (b"c", b"m", b"-"):
            return
        if set(word[1:]) & set(b"IES"):
            what = f"python {word.decode()} cannot be simulated: leave out -I, -E and -S"
            raise OSError(errno.ENOTSUP, what)


def _forked_exec(*arguments: "Any") -> int:
    """_posixsubprocess.fork_exec: a child that runs Python joins the world."""
    args = list(arguments)
    files.direct.add(args[12])  # subprocess waits here for the exec, which is real
    words = [os.fsencode(word) for word in args[0]]
    if not _runs_python(words, [os.fsencode(path) for path in args[1]]):
        files.direct.update(fd for fd in (args[7], args[8], args[10]) if fd >= 0)
        child = _fork_exec(*args)
        _started_real(child, words[0], args[7], args[8])
        return child
    _check_options(words)
    number: int = channel.ask("fork")
    files.is_shared = True
    held = {fd: sockets.by_fd[fd] for fd in args[3] if fd in sockets.by_fd}
    for it in held.values():
        channel.outbox += [("hold port", number, *it.place())] if it.is_bound else []
        channel.outbox += [("hold end", number, it.end)] if it.end is not None else []
    given = args[5]
    environment = dict(os.environb) if given is None else dict(it.split(b"=", 1) for it in given)
    environment = _with_ours(environment, number, held)
    args[5] = [name + b"=" + text for name, text in environment.items()]
    child = _fork_exec(*args)
    _children[number] = child
    channel.outbox.append(("started", number, child))
    return number


def _with_ours(
    environment: dict[bytes, bytes], number: int, held: "dict[int, sockets.State]"
) -> dict[bytes, bytes]:
    """The environment for a Python that comes in as this process, with these sockets."""
    path = environment.get(b"PYTHONPATH", b"").split(b":")
    inside = os.fsencode(INSIDE)
    ours = {
        **_environment,
        channel.VARIABLE: f"{channel.door}:{number}",
        INHERITED: repr([(fd, *state.frozen()) for fd, state in held.items()]),
    }
    return {
        **environment,
        **{os.fsencode(name): os.fsencode(text) for name, text in ours.items()},
        b"PYTHONPATH": b":".join(filter(None, [inside, *(it for it in path if it != inside)])),
    }


def execve(
    path: "StrOrBytesPath", argv: "Sequence[StrOrBytesPath]", env: "Mapping[Any, Any]"
) -> "NoReturn":
    """os.execve. Python comes in anew, as the same process; anything else is a child of this one
    instead, which does nothing more."""
    words = [os.fsencode(word) for word in argv]
    if not os.access(path, os.X_OK):
        _execve(path, words, env)  # which says what is wrong
    if not _runs_python(words, [os.fsencode(path)]):
        child = _spawn(path, words, env)
        _started_real(child, path)
        status = waitpid(child, 0)[1]
        _exit_process(os.WEXITSTATUS(status) if os.WIFEXITED(status) else 128 + os.WTERMSIG(status))
    _check_options(words)
    held = {}
    for fd in list(sockets.by_fd):
        if os.get_inheritable(fd):
            held[fd] = sockets.by_fd[fd]
        else:
            sockets.close(fd)
    encoded = {os.fsencode(name): os.fsencode(text) for name, text in env.items()}
    channel.say("exec")
    _execve(path, words, _with_ours(encoded, channel.process, held))


def _end_real(pid: int, status: int) -> None:
    """A child that was not simulated has ended, maybe because it tried to open a socket."""
    program, over = _real_children.pop(pid)
    files.close(over)
    if os.WTERMSIG(status) == signal.SIGSYS or os.WEXITSTATUS(status) == 128 + signal.SIGSYS:
        channel.outbox.append(("outside", program))


def _await_real(pid: int, options: int) -> None:
    """Let others go on until a child that is not simulated has ended."""
    over = _real_children[pid][1]
    if not files.state(over) and not options & os.WNOHANG:
        threads.wait(lambda: files.state(over))


def waitpid(pid: int, options: int) -> tuple[int, int]:
    """os.waitpid."""
    if pid in _real_children:
        _await_real(pid, options)
        result = _waitpid(pid, options)
        if result[0]:
            _end_real(*result)
        return result
    if not _children or (pid > 0 and pid not in _children):
        raise ChildProcessError(10, "No child processes")

    def found() -> list[int]:
        return [number for number in _ended if pid <= 0 or number == pid]

    if not options & os.WNOHANG:
        threads.wait(found)
    if not found():
        return 0, 0
    number = found()[0]
    _ended.remove(number)
    status = _waitpid(_children.pop(number), 0)[1]
    if os.WTERMSIG(status) == signal.SIGSYS:
        channel.outbox.append(("outside",))
    return number, status


def _wait4(pid: int, options: int) -> "tuple[int, int, resource.struct_rusage]":
    """os.wait4."""
    return (*waitpid(pid, options), resource.getrusage(resource.RUSAGE_CHILDREN))


def waitid(kind: int, pid: int, options: int) -> "os.waitid_result | None":
    """os.waitid, of one child."""
    if kind == os.P_PID and pid in _real_children:
        _await_real(pid, options)
    if kind != os.P_PID or pid not in _children:
        return _waitid(kind, pid, options)
    if not options & os.WNOHANG:
        threads.wait(lambda: pid in _ended)
    if pid not in _ended:
        return None
    found = _waitid(kind, _children[pid], options)
    if not options & os.WNOWAIT:
        _ended.remove(pid)
        del _children[pid]
    return found


def _child_ended(number: int) -> None:
    _ended.append(number)
    if signal.getsignal(signal.SIGCHLD) not in (signal.SIG_DFL, signal.SIG_IGN, None):
        threads.signals.append(signal.SIGCHLD)


def kill(pid: int, number: int) -> None:
    """os.kill, of this host's processes. Numbers here are not the machine's, where others have
    them."""
    if pid in (channel.process, 0):
        if number:
            signals.send(number)
    elif pid in _real_children:
        _kill(pid, number)
    elif pid < 0:
        killpg(-pid, number)
    elif not channel.ask("kill", pid, int(number)):
        raise ProcessLookupError(3, "No such process")


def killpg(group: int, number: int) -> None:
    """os.killpg. Each process leads a group, of those that it has started."""
    if group in _real_children:
        try:
            _killpg(group, number)
        except ProcessLookupError:  # it leads none
            _kill(group, number)
    elif not channel.ask("kill", group or channel.process, int(number), True):
        raise ProcessLookupError(3, "No such process")


def _system(command: "StrOrBytesPath") -> int:
    """os.system."""
    import subprocess

    code = subprocess.call(command, shell=True)
    return -code if code < 0 else code << 8


def _leave() -> None:
    """Tell the simulator that the process exits. Pending output is still delivered."""
    threads.unwatched += 1
    channel.say("end")
    libc_hooks.leave()


def _exit_process(status: int) -> "NoReturn":
    """os._exit."""
    _leave()
    _exit(status)


sockets.items["child"] = _child_ended
os.register_at_fork(before=_announce, after_in_child=_begin)  # the first are nearest to the fork
os.fork, os.waitpid, os.kill, os.killpg, os._exit = fork, waitpid, kill, killpg, _exit_process

os.wait, os.wait3, os.wait4 = lambda: waitpid(-1, 0), lambda options: _wait4(-1, options), _wait4
os.waitid, os.system = waitid, _system
patch(os, execve=execve)
os.execv = lambda path, words: execve(path, words, os.environ)
os.getpid, os.getppid = lambda: channel.process, lambda: parent
os.getpgrp, os.getpgid = os.getpid, lambda pid: pid or channel.process
os.getsid = os.getpgid
vars(os).pop("pidfd_open", None)  # asyncio then waits for children by a thread
del os.posix_spawn, os.posix_spawnp  # and subprocess uses fork_exec
_posixsubprocess.fork_exec = _forked_exec
atexit.register(_leave)

# What differs from machine to machine, and from minute to minute, is not shown.
os.cpu_count = lambda: 4
os.sched_getaffinity = lambda pid: {0, 1, 2, 3}
os.times = lambda: os.times_result((0.0, 0.0, 0.0, 0.0, time.monotonic()))
resource.getrusage = lambda who: resource.struct_rusage((0.0, 0.0, 50_000, *[0] * 13))
os.getloadavg = lambda: (0.0, 0.0, 0.0)
_machine = os.uname().machine
os.uname = lambda: os.uname_result(("Linux", channel.me.get("host", ""), "6.0", "#1", _machine))
