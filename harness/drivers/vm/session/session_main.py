"""The program that replaces init.py when a replay has stopped.

It starts with `HOST_DIRECTORY` as its root, in which nothing is mounted yet.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress

import msgspec

from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.processes.libc import call_libc
from weaklink.harness.drivers.vm import protocol
from weaklink.harness.drivers.vm.session import resume
from weaklink.harness.drivers.vm.session.messages import (
    GUEST_MOUNT_POINTS,
    NODE_VARIABLE_PATTERN,
    REQUEST_VARIABLE,
    CommandExited,
    SessionRequest,
    SessionStarted,
    StoppedNode,
)
from weaklink.harness.drivers.vm.session.processes import (
    GuestProcess,
    find_client_thread,
    list_nodes,
    list_processes,
)
from weaklink.harness.drivers.vm.session.relay import CommandRelay, send_message

TOOLS_DIRECTORY = "/run/weaklink-tools"
_NAMESPACES = ("net", "ipc", "mnt")
# jstack and psql look for a server's socket here. The host's files in it remain accessible, as all
# those do that the recording lacks.
_SOCKET_DIRECTORY = "/tmp"
_GDB_OPTIONS = (
    # After attaching to a stopped process, gdb would report this signal twice for each thread.
    "-iex=handle SIGSTOP nostop noprint nopass",
    # The guest accepts values for the debug registers, but they have no effect.
    "-iex=set can-use-hw-watchpoints 0",
)
_CLONE_FS = 0x200
_MS_REC_BIND = 0x1000 | 0x4000


def _enter_namespaces(thread: int) -> None:
    """Join the namespaces of a thread. Joining its mounts also leaves `HOST_DIRECTORY`."""
    call_libc("unshare", _CLONE_FS)  # Init shares its root with the threads of the kernel.
    descriptors = [os.open(f"/proc/{thread}/ns/{kind}", os.O_RDONLY) for kind in _NAMESPACES]
    for descriptor in descriptors:
        call_libc("setns", descriptor, 0)
        os.close(descriptor)


def _enter_host_directory() -> None:
    """Make `HOST_DIRECTORY` the root, with the guest's /proc, /run and the like in it.

    The mounts are in a new namespace. That also tells gdb to read a node's program and libraries
    through the node's root, where they are the recorded ones.
    """
    call_libc("unshare", unshare.CLONE_NEWNS)
    call_libc("mount", None, b"/", None, unshare.MS_REC_SLAVE, None)
    for path in (*GUEST_MOUNT_POINTS, _SOCKET_DIRECTORY):
        target = protocol.HOST_DIRECTORY + path
        call_libc("mount", path.encode(), target.encode(), None, _MS_REC_BIND, None)
    os.chroot(protocol.HOST_DIRECTORY)
    os.chdir("/")


def _install_resume(processes: Sequence[GuestProcess], nodes: Sequence[StoppedNode]) -> None:
    """Create the command `resume`. Without arguments, it does not end a `pause` fault."""
    pids_by_node = {node.name: list(node.pids) for node in nodes}
    pids_by_node[resume.WHOLE_RUN] = [
        process.pid for process in reversed(processes) if not process.was_paused
    ]
    _install_tool("resume", [sys.executable, "-I", "-S", resume.__file__, json.dumps(pids_by_node)])


def _install_tool(name: str, command: Sequence[str]) -> None:
    """Create a program that runs `command`, followed by its own arguments."""
    os.makedirs(TOOLS_DIRECTORY, exist_ok=True)
    with open(f"{TOOLS_DIRECTORY}/{name}", "w") as file:
        file.write(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
        os.fchmod(file.fileno(), 0o755)


def _list_variables(node: StoppedNode) -> dict[str, str]:
    variables = {"NODE_NAME": node.name, "NODE_DIR": f"{protocol.GUEST_RUN_DIRECTORY}/{node.name}"}
    if node.pids:
        variables["NODE_PID"] = str(node.pids[0])
    if node.listeners:
        address, port = node.listeners[0]
        variables["NODE_ADDRESS"] = address
        variables["NODE_PORT"] = str(port)
    return variables


def main() -> None:
    """Run the session. The host ends the guest when it receives the last message."""
    request = msgspec.json.decode(os.environ[REQUEST_VARIABLE], type=SessionRequest)
    call_libc("mount", b"proc", b"/proc", b"proc", 0, None)
    channel = os.open(protocol.CHANNEL_PATH, os.O_RDWR)
    processes = list_processes()
    for process in processes:
        if process.is_disk_helper:
            os.kill(process.pid, signal.SIGCONT)

    controller = processes[0].pid
    _enter_namespaces(find_client_thread(controller))
    nodes = tuple(list_nodes(processes))
    node = next((node for node in nodes if node.name == request.node), StoppedNode(request.node))
    search_path = [TOOLS_DIRECTORY, request.environment.get("PATH", os.defpath)]
    if node.pids:
        # A server's own client, such as redis-cli, is usually installed next to it.
        search_path.append(os.path.dirname(os.readlink(f"/proc/{node.pids[0]}/exe")))
        _enter_namespaces(node.pids[0])
    _enter_host_directory()
    with suppress(OSError):
        os.chdir(request.cwd)
    _install_resume(processes, nodes)
    if gdb := shutil.which("gdb", path=request.environment.get("PATH")):
        _install_tool("gdb", [gdb, *_GDB_OPTIONS])

    variables = _list_variables(node) if request.node else {}
    send_message(channel, SessionStarted(nodes, variables))
    command = [
        NODE_VARIABLE_PATTERN.sub(lambda match: variables[match[1]], argument)
        for argument in request.command
    ]
    environment = {**request.environment, **variables, "PATH": os.pathsep.join(search_path)}
    status = CommandRelay(channel, request.window_size).run(command, environment)
    send_message(channel, CommandExited(status))


if __name__ == "__main__":
    main()
