"""The terminal's side of `weaklink sweep --interactive`. See interactive.py."""

from __future__ import annotations

import os
import select
import socket
import termios
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import NamedTuple

import msgspec

from weaklink.apps.services.workload.command_options import INTERACTIVE_COMMAND
from weaklink.apps.sweep.scenario.interactive import BrowserPort
from weaklink.apps.sweep.scenario.private_files import create_socket_directory
from weaklink.harness.drivers.live.links.connections import LOOPBACK

_FIRST_INSTRUCTION = "Open it in a browser, do what you want to test, and then press Enter here."
_SECOND_INSTRUCTION = (
    "Your steps revealed another database, so the application was started again to observe it. "
    "Repeat them, and then press Enter here."
)


class BrowserPrompt(NamedTuple):
    """The connection between the terminal and a sweep.

    Attributes:
        command: The command that the plan must have.
        is_shown: Is set while the person uses the application.
    """

    command: tuple[str, str]
    is_shown: threading.Event


@contextmanager
def prompt_for_browser(show: Callable[[str], None], input_fd: int = 0) -> Iterator[BrowserPrompt]:
    """Show the application's URL once a run has started it, and tell the run about Enter.

    Args:
        show: Prints a message for the person. It is called from another thread.
        input_fd: Where the person presses Enter. The end of the input has the same effect.

    Yields:
        The prompt, which a thread serves until the context ends.
    """
    stop, stopped = socket.socketpair()
    is_shown = threading.Event()

    def await_enter(run: socket.socket) -> bool:
        """Show the run's messages until Enter is pressed. Return False if the run ends first."""
        while True:
            ready, _, _ = select.select([input_fd, run.fileno(), stopped.fileno()], [], [])
            if run.fileno() not in ready:
                return input_fd in ready
            message = run.recv(4096)
            if not message:
                return False
            show(message.decode(errors="replace").rstrip())

    def serve(server: socket.socket) -> None:
        instruction = _FIRST_INSTRUCTION
        while stopped not in select.select([server, stopped], [], [])[0]:
            # If the run dies, the sweep reports why.
            with server.accept()[0] as run, suppress(ConnectionError, msgspec.DecodeError):
                is_shown.set()
                urls = _provide_ports(run)
                if os.isatty(input_fd):  # Discard an impatient Enter from the start-up.
                    termios.tcflush(input_fd, termios.TCIFLUSH)
                show(f"{urls}\n{instruction}")
                if await_enter(run):
                    os.read(input_fd, 4096)
                    run.shutdown(socket.SHUT_WR)
                    show("The recording has ended. You can close the page.")
            is_shown.clear()
            instruction = _SECOND_INSTRUCTION

    with stop, stopped, create_socket_directory() as directory:
        path = str(directory / "terminal.sock")
        with socket.create_server(path, family=socket.AF_UNIX) as server:
            thread = threading.Thread(target=serve, args=(server,), daemon=True)
            thread.start()
            try:
                yield BrowserPrompt((INTERACTIVE_COMMAND, path), is_shown)
            finally:
                stop.shutdown(socket.SHUT_WR)
                thread.join()


def _provide_ports(run: socket.socket) -> str:
    """Bind the ports that a run asks for, pass them to it, and describe their URLs."""
    with run.makefile("rb") as lines:
        ports = msgspec.json.decode(lines.readline(), type=list[BrowserPort])
    with ExitStack() as stack:
        listeners = [stack.enter_context(_listen(port.number)) for port in ports]
        numbers = [listener.getsockname()[1] for listener in listeners]
        socket.send_fds(run, [b"\n"], [listener.fileno() for listener in listeners])
    return _describe_urls(ports, numbers)


def _listen(preferred: int) -> socket.socket:
    """Listen on the loopback, at the preferred port unless a program answers there."""
    try:  # Binding would not notice a server on ::1 or, on macOS, on all addresses.
        socket.create_connection(("localhost", preferred), timeout=1).close()
    except OSError:
        with suppress(OSError):
            return socket.create_server((LOOPBACK, preferred))
    return socket.create_server((LOOPBACK, 0))


def _describe_urls(ports: list[BrowserPort], numbers: list[int]) -> str:
    lines = ["", "A private copy of the application is running:", ""]
    warnings = []
    for port, number in zip(ports, numbers, strict=True):
        scheme = "https" if port.uses_tls else "http"
        lines.append(f"    {scheme}://localhost:{number}/  ({port.node})")
        if number != port.number:
            warnings.append(
                f"warning: port {port.number} of {port.node} is not available. A link or script "
                f"that names localhost:{port.number} is not recorded, and reaches whatever runs "
                "there, which may be your own copy."
            )
    return "\n".join([*lines, "", *warnings])
