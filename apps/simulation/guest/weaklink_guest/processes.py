"""Simulated PIDs, forks, child processes and exits.

A forked child, or a child that runs Python, becomes another simulated process on the same host,
with its own connection to the simulator. The simulator is informed of the ports and connections
that it inherits. Any other child is a *real child*: it is not simulated, and simulated time stops
while the program waits for it.
"""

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

from weaklink_guest import channel, clock, disks, files, libc_hooks, signals, sockets, threads
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from typing import Any, NoReturn

    from _typeshed import StrOrBytesPath

_fork = os.fork
_waitpid = os.waitpid
_kill = os.kill
_killpg = os.killpg
_exit = os._exit
_execve = os.execve
_spawn = os.posix_spawn
_waitid = os.waitid
_fork_exec = _posixsubprocess.fork_exec
SYS_PIDFD_OPEN = 434  # conda's Python has no wrapper for this system call.
INHERITED_SOCKETS_VAR = "WEAKLINK_SOCKETS"
PRELOAD_VAR = "LD_PRELOAD"
SYNC_LIST_VAR = "WEAKLINK_SYNCED"
MARK_VAR = "WEAKLINK_NODE"  # Its random value lets the reaper find the processes of a run.
GUEST_DIR = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
LAUNCHERS = (b"env", b"sh", b"bash", b"dash", b"nice", b"nohup", b"timeout", b"setsid")
SHELL_SEPARATORS = bytes.maketrans(b"\"';&|()`", b" " * 8)  # Maps shell punctuation to spaces.
# Run by the standard library.
STDLIB_HELPERS = ("uname", "file", "ldconfig", "gcc", "ld", "objdump")
# The pipe is enlarged so that a helper can write all its output without blocking.
HELPER_PIPE_BYTES = 1 << 20
F_SETPIPE_SZ = 1031
HELPER_TIMEOUT_MS = 30_000
# Environment variables that real children must not inherit.
SIMULATOR_VARS = (channel.SIMULATOR_ENV_VAR, INHERITED_SOCKETS_VAR, PRELOAD_VAR, SYNC_LIST_VAR)

_simulator_env: dict[str, str] = {}  # The original values of SIMULATOR_VARS.
_mark_env: dict[str, str] = {}  # MARK_VAR, if it is hidden from the program.
_real_pids: dict[int, int] = {}  # By simulated PID.
_real_children: dict[int, tuple[str, int]] = {}  # By PID: the program's name and its pidfd.
_zombies: list[int] = []
# The threads that are in `fork`, each with the child's simulated PID once it is known.
_forking: "dict[threads.GuestThread, int | None]" = {}
parent_pid = 0

# The positions of some arguments of `_posixsubprocess.fork_exec`.
ARG_ARGV = 0
ARG_EXECUTABLES = 1
ARG_PASS_FDS = 3
ARG_ENV = 5
ARG_STDIN_WRITE = 7
ARG_STDOUT_READ = 8
ARG_STDERR_READ = 10
ARG_ERRPIPE_READ = 12


def initialize() -> None:
    """Prepare a newly started simulated process, before the user's program runs in it.

    Hide the simulator's own variables from `os.environ`, set a private home directory if one was
    requested, record the parent's simulated PID, and connect inherited pipes and sockets to the
    simulator.
    """
    global parent_pid
    _simulator_env.update(
        {name: os.environ.pop(name) for name in SIMULATOR_VARS if name in os.environ}
    )
    if SYNC_LIST_VAR in _simulator_env:  # The shim needs it while the interpreter exits.
        os.putenv(SYNC_LIST_VAR, _simulator_env[SYNC_LIST_VAR])
    if channel.settings["is_scheduled"] and MARK_VAR in os.environ:  # The controller needs it.
        _mark_env[MARK_VAR] = os.environ.pop(MARK_VAR)
        os.putenv(MARK_VAR, _mark_env[MARK_VAR])  # Children still inherit it.
    # Use a private home directory, as on a new machine.
    if os.environ.pop("WEAKLINK_HOME", None):
        if site.ENABLE_USER_SITE:
            os.environ.setdefault("PYTHONUSERBASE", site.getuserbase())
        os.environ["HOME"] = os.environ["TMPDIR"]
    parent_pid = channel.settings["parent"]
    files.has_shared_pipes = channel.settings["shares_pipes"]
    if files.has_shared_pipes:
        files.wrap_std_streams()
    for state in ast.literal_eval(_simulator_env.pop(INHERITED_SOCKETS_VAR, "[]")):
        sockets.restore_inherited(*state)


def fork() -> int:
    """Replace `os.fork`, returning a simulated PID. The child waits until it is scheduled."""
    thread = threads.current
    _forking[thread] = None
    try:
        real_pid = _fork()
    finally:
        sim_pid = _forking.pop(thread, None)
        if sim_pid:
            threads.preemption_disabled -= 1
    if not real_pid:
        return 0
    assert sim_pid is not None  # `_before_fork` has run.
    _real_pids[sim_pid] = real_pid
    channel.outbox.append(("started", sim_pid, real_pid))
    return sim_pid


def _before_fork() -> None:
    """Register the future child process with the simulator, just before `os.fork` forks.

    This runs after the other at-fork hooks, because those may wait for locks. It disables thread
    preemption, because the simulator expects the child to exist when this process next yields
    control.
    """
    if threads.current not in _forking:
        return
    sim_pid = _forking[threads.current] = channel.request("fork")
    threads.preemption_disabled += 1
    files.has_shared_pipes = True
    channel.outbox += [("hold port", sim_pid, *port_key) for port_key in sockets.bound]
    channel.outbox += [("hold end", sim_pid, endpoint_id) for endpoint_id in sockets.endpoints]


def _after_fork_in_child() -> None:
    """Connect a forked child to the simulator, and wait until the simulator first schedules it.

    Other at-fork hooks run after this one, because they may start threads.
    """
    global parent_pid
    if not (sim_pid := _forking.get(threads.current)):
        return
    _forking.clear()
    threads.preemption_disabled -= 1
    parent_pid = channel.sim_pid
    channel.outbox.clear()
    channel.connect(sim_pid)
    _real_pids.clear()
    _zombies.clear()
    libc_hooks.arm_kill_point(0)
    threads.main = threads.current
    threads.all_threads[:] = [threads.current]
    now, [settings] = channel.receive()
    channel.settings.update(settings)
    clock.advance_to(now)
    clock.reseed(settings["seed"])


def _runs_python(argv: list[bytes], paths: list[bytes], depth: int = 2) -> bool:
    """Guess whether a command runs Python: directly, by shebang, or through a shell or launcher.

    Args:
        argv: The command line.
        paths: The candidate paths of the executable.
        depth: How many levels of nested scripts to follow.
    """
    path = next((path for path in paths if os.path.isfile(path)), b"")
    if os.path.basename(path).startswith(b"python"):
        return True

    lines = argv[1:] if os.path.basename(path) in LAUNCHERS else _script_commands(path)
    tokens = dict.fromkeys(b" ".join(lines).translate(SHELL_SEPARATORS).split())
    if any(os.path.basename(token).startswith(b"python") for token in tokens):
        return True
    if not depth:
        return False

    # Any word may be the name of another script.
    directories = [b"", *map(os.fsencode, os.get_exec_path())]
    for token in tokens:
        candidates = [os.path.join(directory, token) for directory in directories]
        if _runs_python([], candidates, depth - 1):
            return True
    return False


def _script_commands(path: bytes) -> list[bytes]:
    """Return a script's shebang, followed by its commands if it is a shell script."""
    try:
        with open(path, "rb") as script:
            first, *rest = script.read(1 << 16).split(b"\n")
    except OSError:
        return []
    shebang = [first[2:]] if first.startswith(b"#!") else []
    is_shell_script = path.endswith(b".sh") or (shebang and first.rstrip().endswith(b"sh"))
    if not is_shell_script:
        return shebang
    return shebang + [line for line in (first, *rest) if not line.strip().startswith(b"#")]


def _register_real_child(
    pid: int, path: "StrOrBytesPath", pipe_in: int = -1, pipe_out: int = -1
) -> None:
    """Start tracking a child process that runs outside the simulation, in real time.

    Simulated time stops until the child exits or becomes idle. A helper program of the standard
    library, such as `uname`, is awaited immediately, so that its speed cannot affect the run.
    `pipe_in` and `pipe_out` are our ends of its stdin and stdout, or -1.
    """
    pidfd = clock.shim.syscall(SYS_PIDFD_OPEN, pid, 0)
    program = os.path.basename(os.fsdecode(path))
    _real_children[pid] = (program, pidfd)
    files.real_child_fds.add(pidfd)
    if program not in STDLIB_HELPERS:
        disks.begin_blind_spot(f"the child process {program}")
    if program in STDLIB_HELPERS and pipe_in < 0:
        with suppress(OSError):  # There may be no such pipe.
            fcntl.fcntl(pipe_out, F_SETPIPE_SZ, HELPER_PIPE_BYTES)
        files.poll_fd(pidfd, HELPER_TIMEOUT_MS)
    else:
        channel.add_note(f"the child process {program} is not simulated")
        files.poll_fd(pidfd)


def _check_python_options(argv: list[bytes]) -> None:
    """Raise OSError if `argv` runs Python with -I, -E or -S, which prevent simulation."""
    if b"python" not in os.path.basename(argv[0]):
        return
    for arg in argv[1:]:
        if not arg.startswith(b"-") or arg.startswith((b"-c", b"-m", b"--")):
            return  # The interpreter's single-letter options end here.
        if set(arg[1:]) & set(b"IES"):
            message = f"python {arg.decode()} cannot be simulated: remove the options -I, -E and -S"
            raise OSError(errno.ENOTSUP, message)


def _fork_exec_without_preemption(args: "list[Any]") -> int:
    """Start a child. Its `preexec_fn` must not yield, because it has the parent's connection."""
    threads.preemption_disabled += 1
    try:
        return _fork_exec(*args)
    finally:
        threads.preemption_disabled -= 1


def _simulated_fork_exec(*arguments: "Any") -> int:
    """Replace `_posixsubprocess.fork_exec`, so that Python children join the simulation."""
    args = list(arguments)
    files.real_child_fds.add(args[ARG_ERRPIPE_READ])  # subprocess waits on it for the real exec.
    argv = [os.fsencode(arg) for arg in args[ARG_ARGV]]
    env_list = args[ARG_ENV]

    if not _runs_python(argv, [os.fsencode(path) for path in args[ARG_EXECUTABLES]]):
        pipes = (args[ARG_STDIN_WRITE], args[ARG_STDOUT_READ], args[ARG_STDERR_READ])
        files.real_child_fds.update(fd for fd in pipes if fd >= 0)
        if env_list is not None:
            marks = [os.fsencode(f"{name}={value}") for name, value in _mark_env.items()]
            args[ARG_ENV] = [*env_list, *marks]
        real_pid = _fork_exec_without_preemption(args)
        _register_real_child(real_pid, argv[0], args[ARG_STDIN_WRITE], args[ARG_STDOUT_READ])
        return real_pid

    _check_python_options(argv)
    sim_pid: int = channel.request("fork")
    files.has_shared_pipes = True
    inherited = {fd: sockets.by_fd[fd] for fd in args[ARG_PASS_FDS] if fd in sockets.by_fd}
    for state in inherited.values():
        if state.is_bound:
            channel.outbox.append(("hold port", sim_pid, *state.port_key()))
        if state.endpoint_id is not None:
            channel.outbox.append(("hold end", sim_pid, state.endpoint_id))

    if env_list is None:
        environment = dict(os.environb)
    else:
        environment = dict(entry.split(b"=", 1) for entry in env_list)
    environment = _add_simulator_env(environment, sim_pid, inherited)
    args[ARG_ENV] = [name + b"=" + text for name, text in environment.items()]

    real_pid = _fork_exec_without_preemption(args)
    _real_pids[sim_pid] = real_pid
    channel.outbox.append(("started", sim_pid, real_pid))
    return sim_pid


def _add_simulator_env(
    environment: dict[bytes, bytes], sim_pid: int, inherited: "dict[int, sockets.SocketState]"
) -> dict[bytes, bytes]:
    """Return `environment` plus the variables that make a new Python process join the simulation.

    `sim_pid` is its simulated PID, and `inherited` holds the sockets that it inherits, by
    descriptor.
    """
    path = environment.get(b"PYTHONPATH", b"").split(b":")
    guest_dir = os.fsencode(GUEST_DIR)
    simulator_env = {
        **_simulator_env,
        **_mark_env,
        channel.SIMULATOR_ENV_VAR: f"{channel.socket_path}:{sim_pid}",
        INHERITED_SOCKETS_VAR: repr([(fd, *state.to_tuple()) for fd, state in inherited.items()]),
    }
    return {
        **environment,
        **{os.fsencode(name): os.fsencode(text) for name, text in simulator_env.items()},
        b"PYTHONPATH": b":".join(
            filter(None, [guest_dir, *(entry for entry in path if entry != guest_dir)])
        ),
    }


def execve(
    path: "StrOrBytesPath", argv: "Sequence[StrOrBytesPath]", env: "Mapping[Any, Any]"
) -> "NoReturn":
    """Replace `os.execve`.

    A new Python interpreter reconnects with the same simulated PID. Any other program runs as a
    real child, and this process exits with its status.
    """
    args = [os.fsencode(arg) for arg in argv]
    if not os.access(path, os.X_OK):
        _execve(path, args, env)  # Raises the appropriate error.
    if not _runs_python(args, [os.fsencode(path)]):
        child = _spawn(path, args, {**env, **_mark_env})
        _register_real_child(child, path)
        status = waitpid(child, 0)[1]
        _exit_process(os.WEXITSTATUS(status) if os.WIFEXITED(status) else 128 + os.WTERMSIG(status))

    _check_python_options(args)
    inherited = {}
    for fd in list(sockets.by_fd):
        if os.get_inheritable(fd):
            inherited[fd] = sockets.by_fd[fd]
        else:
            sockets.close(fd)
    encoded = {os.fsencode(name): os.fsencode(text) for name, text in env.items()}
    channel.send("exec")
    _execve(path, args, _add_simulator_env(encoded, channel.sim_pid, inherited))


def _on_real_child_exit(pid: int, status: int) -> None:
    """Stop tracking an unsimulated child that has exited with the wait status `status`."""
    program, pidfd = _real_children.pop(pid)
    files.close(pidfd)
    if program not in STDLIB_HELPERS:
        disks.end_blind_spot(f"the child process {program}")
    if os.WTERMSIG(status) == signal.SIGSYS or os.WEXITSTATUS(status) == 128 + signal.SIGSYS:
        channel.outbox.append(("real socket", program))


def _await_real_child(pid: int, options: int) -> None:
    """Block this thread until an unsimulated child exits, unless `options` has WNOHANG."""
    pidfd = _real_children[pid][1]
    if not options & os.WNOHANG:
        threads.wait(lambda: files.poll_fd(pidfd))
    elif not files.poll_fd(pidfd):
        threads.record_spin()


def _await_zombie(pid: int, options: int) -> int:
    """Wait until the simulated child `pid` has exited, or any child if `pid` is not positive.

    Returns:
        The child's simulated PID, or 0 if `options` has WNOHANG and no such child has exited.
    """

    def find_zombie() -> int:
        return next((sim_pid for sim_pid in _zombies if pid <= 0 or sim_pid == pid), 0)

    if not options & os.WNOHANG:
        threads.wait(find_zombie)
    elif not find_zombie():
        threads.record_spin()
    return find_zombie()


def waitpid(pid: int, options: int) -> tuple[int, int]:
    """Replace `os.waitpid`, for both simulated and real children."""
    if pid in _real_children:
        _await_real_child(pid, options)
        exited_pid, status = _waitpid(pid, options)
        if exited_pid:
            _on_real_child_exit(exited_pid, status)
        return exited_pid, status

    if not _real_pids or (pid > 0 and pid not in _real_pids):
        raise ChildProcessError(errno.ECHILD, "No child processes")
    if not (sim_pid := _await_zombie(pid, options)):
        return 0, 0
    _zombies.remove(sim_pid)
    _, status = _waitpid(_real_pids.pop(sim_pid), 0)
    if os.WTERMSIG(status) == signal.SIGSYS:  # The seccomp filter has killed it.
        channel.outbox.append(("real socket",))
    return sim_pid, status


def _wait4(pid: int, options: int) -> "tuple[int, int, resource.struct_rusage]":
    """Replace `os.wait4`, for both simulated and unsimulated children."""
    return (*waitpid(pid, options), resource.getrusage(resource.RUSAGE_CHILDREN))


def waitid(kind: int, pid: int, options: int) -> "os.waitid_result | None":
    """Replace `os.waitid`. Waiting for a process group waits for any child."""
    if kind == os.P_PID and pid in _real_children:
        _await_real_child(pid, options)
    is_any_child = kind in (os.P_ALL, os.P_PGID) and bool(_real_pids)
    if not is_any_child and (kind != os.P_PID or pid not in _real_pids):
        return _waitid(kind, pid, options)

    if not (sim_pid := _await_zombie(-1 if is_any_child else pid, options)):
        return None
    result = _waitid(os.P_PID, _real_pids[sim_pid], options & ~os.WNOHANG)
    if not options & os.WNOWAIT:
        _zombies.remove(sim_pid)
        del _real_pids[sim_pid]
    if result is None:
        return None
    return os.waitid_result((sim_pid, *result[1:]))  # Replace the real PID.


def _on_child_exit(sim_pid: int) -> None:
    """Make an exited simulated child available to `waitpid`, and queue SIGCHLD if it is handled."""
    _zombies.append(sim_pid)
    if signal.getsignal(signal.SIGCHLD) not in (signal.SIG_DFL, signal.SIG_IGN, None):
        threads.pending_signals.append(signal.SIGCHLD)


def kill(pid: int, signum: int) -> None:
    """Replace `os.kill`. Simulated PIDs are never passed to the kernel."""
    if not signum:  # The caller may be polling for the exit of the process.
        threads.record_spin()
    if pid in (channel.sim_pid, 0):
        if signum:
            signals.raise_signal(signum)
    elif pid in _real_children:
        _kill(pid, signum)
    elif pid < 0:
        killpg(-pid, signum)
    elif not channel.request("kill", pid, int(signum)):
        raise ProcessLookupError(3, "No such process")


def killpg(group: int, signum: int) -> None:
    """Replace `os.killpg`. Each simulated process leads a group of its descendants."""
    if not signum:
        threads.record_spin()
    if group in _real_children:
        try:
            _killpg(group, signum)
        except ProcessLookupError:  # It is not a group leader.
            _kill(group, signum)
    elif not channel.request("kill", group or channel.sim_pid, int(signum), True):
        raise ProcessLookupError(3, "No such process")


def _system(command: "StrOrBytesPath") -> int:
    """Replace `os.system` with `subprocess.call`, and return the wait status."""
    import subprocess

    code = subprocess.call(command, shell=True)
    return -code if code < 0 else code << 8


def _notify_exit() -> None:
    """Tell the simulator that the process exits. Pending output is still delivered."""
    threads.preemption_disabled += 1
    channel.send("end")
    libc_hooks.uninstall()


def _exit_process(status: int) -> "NoReturn":
    """Replace `os._exit`, notifying the simulator first."""
    _notify_exit()
    _exit(status)


sockets.event_handlers["child"] = _on_child_exit
# The hooks that are registered first run closest to the fork.
os.register_at_fork(before=_before_fork, after_in_child=_after_fork_in_child)
os.fork = fork
os.waitpid = waitpid
os.kill = kill
os.killpg = killpg
os._exit = _exit_process

os.wait = lambda: waitpid(-1, 0)
os.wait3 = lambda options: _wait4(-1, options)
os.wait4 = _wait4
os.waitid = waitid
os.system = _system
patch(os, execve=execve)
os.execv = lambda path, words: execve(path, words, os.environ)
os.getpid = lambda: channel.sim_pid
os.getppid = lambda: parent_pid
os.getpgrp = os.getpid
os.getpgid = lambda pid: pid or channel.sim_pid
os.getsid = os.getpgid
vars(os).pop("pidfd_open", None)  # asyncio then waits for children in a thread.
del os.posix_spawn, os.posix_spawnp  # subprocess then uses fork_exec.
_posixsubprocess.fork_exec = _simulated_fork_exec
atexit.register(_notify_exit)

# Hide values that vary between machines or over time.
os.cpu_count = lambda: 4
os.sched_getaffinity = lambda pid: {0, 1, 2, 3}
os.times = lambda: os.times_result((0.0, 0.0, 0.0, 0.0, time.monotonic()))
resource.getrusage = lambda who: resource.struct_rusage((0.0, 0.0, 50_000, *[0] * 13))
os.getloadavg = lambda: (0.0, 0.0, 0.0)
_machine = os.uname().machine
os.uname = lambda: os.uname_result(
    ("Linux", channel.settings.get("host", ""), "6.0", "#1", _machine)
)
