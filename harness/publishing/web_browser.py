"""Open a report in the user's web browser."""

from __future__ import annotations

import os
import subprocess
import sys


def start_browser(address: str) -> None:
    """Open an address in the user's graphical browser, if there is one, without waiting.

    `webbrowser.open` falls back to a text browser if TERM is set, and waits for any program that
    BROWSER names. It therefore runs in the background, without a terminal.
    """
    environment = {name: value for name, value in os.environ.items() if name != "TERM"}
    subprocess.run(
        ["/bin/sh", "-c", '"$0" -I -m webbrowser -t "$1" &', sys.executable, address],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        env=environment,
        start_new_session=True,
        check=False,
    )
