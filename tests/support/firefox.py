"""Open local pages in the system's Firefox, through its Marionette protocol.

Playwright needs its own build of Firefox, or commands that the extended support release lacks.
"""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from html import escape
from pathlib import Path
from typing import Any

import pytest

TIMEOUT_S = 120
PREFERENCES = {
    "marionette.port": 0,  # Firefox chooses one, and writes it into the profile.
    "network.dns.disabled": True,
    "datareporting.healthreport.uploadEnabled": False,
    "datareporting.policy.dataSubmissionEnabled": False,
    "datareporting.usage.uploadEnabled": False,
    "toolkit.telemetry.enabled": False,
}


class Firefox:
    """A session with Firefox. `evaluate` works like that of a Playwright page."""

    def __init__(self, connection: socket.socket, directory: Path) -> None:
        self._connection = connection
        self._replies = connection.makefile("rb")
        self._frame_page = directory / "frame.html"
        self._receive()  # The greeting.
        self._call("NewSession")
        self._call("SetWindowRect", width=1600, height=1100)

    def open(self, path: Path, width: int) -> None:
        """Show a page in a frame, because a window cannot be as narrow as a phone."""
        address = escape(path.absolute().as_uri())
        self._frame_page.write_text(f'<iframe src="{address}" width="{width}" height="900">')
        self._call("Navigate", url=self._frame_page.as_uri())
        self._call("SwitchToFrame", id=0)

    def evaluate(self, function: str, argument: Any = None) -> Any:
        """Call a JavaScript function in the page, and return its result."""
        script = f"return ({function})(arguments[0])"
        return self._call("ExecuteScript", script=script, args=[argument])["value"]

    def close(self) -> None:
        self._replies.close()

    def _call(self, command: str, **parameters: Any) -> Any:
        message = json.dumps([0, 0, f"WebDriver:{command}", parameters]).encode()
        self._connection.sendall(b"%d:%s" % (len(message), message))
        _, _, error, result = self._receive()
        assert error is None, error
        return result

    def _receive(self) -> Any:
        length = b""
        while (character := self._replies.read(1)) != b":":
            assert character, "Firefox closed the connection"
            length += character
        return json.loads(self._replies.read(int(length)))


@contextmanager
def launch_firefox(directory: Path) -> Iterator[Firefox]:
    """Launch Firefox with a new profile in `directory`, or skip the test if it is not installed."""
    executable = shutil.which("firefox-esr") or shutil.which("firefox")
    if executable is None:
        pytest.skip("firefox is not installed: run .ci/install")
    lines = (f'user_pref("{name}", {json.dumps(value)});' for name, value in PREFERENCES.items())
    (directory / "user.js").write_text("\n".join(lines))
    command = [executable, "--headless", "--marionette", "--no-remote", "--profile", str(directory)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            port = _wait_for_port(directory / "MarionetteActivePort", process)
            with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as connection:
                firefox = Firefox(connection, directory)
                try:
                    yield firefox
                finally:
                    firefox.close()
        finally:
            process.terminate()


def _wait_for_port(path: Path, process: subprocess.Popen[bytes]) -> int:
    deadline = time.monotonic() + TIMEOUT_S
    while not (path.exists() and path.read_text()):
        assert process.poll() is None, "Firefox exited"
        assert time.monotonic() < deadline, "Firefox did not start"
        time.sleep(0.1)
    return int(path.read_text())
