"""Install this checkout into the current virtual environment. The Makefile runs this script.

    .venv/bin/python scripts/install.py [-c constraints.txt] -e '.[dev]'

uv is several times faster than pip, and compiles Weaklink while it downloads the dependencies. It
ignores pip's configuration, so this script translates that, and a mirror that is configured only
for pip stays in use. If a setting has no translation, or if uv fails, pip installs instead.
"""

from __future__ import annotations

import ast
import os
import re
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from importlib.util import find_spec

PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check")
PROGRESS_INTERVAL_S = 10
# The sections of pip's configuration that apply to `pip install`. Later ones take precedence.
PIP_SECTIONS = ("global", "install", ":env:")
# The variables that give uv each of pip's settings. Unlike arguments, they keep a password in a
# URL out of the process list.
UV_VARIABLES = {
    "index-url": ("UV_INDEX_URL",),
    "extra-index-url": ("UV_EXTRA_INDEX_URL",),
    "find-links": ("UV_FIND_LINKS",),
    "trusted-host": ("UV_INSECURE_HOST",),
    "constraint": ("UV_CONSTRAINT", "UV_BUILD_CONSTRAINT"),
    "cert": ("SSL_CERT_FILE",),
    "client-cert": ("SSL_CLIENT_CERT",),
    "proxy": ("HTTP_PROXY", "HTTPS_PROXY"),
    "timeout": ("UV_HTTP_TIMEOUT",),
    "default-timeout": ("UV_HTTP_TIMEOUT",),
    "retries": ("UV_HTTP_RETRIES",),
    # These affect neither what is installed nor where it comes from.
    "break-system-packages": (),
    "cache-dir": (),
    "disable-pip-version-check": (),
    "no-cache-dir": (),
    "no-input": (),
    "progress-bar": (),
    "require-virtualenv": (),
    "root-user-action": (),
}


class UvUnusableError(Exception):
    """uv cannot do this installation. The message says why."""


def parse_pip_settings(listing: str) -> dict[str, str]:
    """Return the effective settings of `pip install`, given the output of `pip config list`.

    Raises:
        UvUnusableError: If two files disagree. The listing does not show which takes precedence.
    """
    settings: dict[str, str] = {}
    for section in PIP_SECTIONS:
        entries = set(re.findall(rf"^{section}\.([^=\n]+)=(.+)$", listing, re.MULTILINE))
        if len(dict(entries)) < len(entries):
            raise UvUnusableError("pip's configuration files override each other")
        settings |= {name: value for name, text in entries if (value := ast.literal_eval(text))}
    settings.pop("config-file", None)  # The listing includes that file's settings.
    return settings


def translate_for_uv(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables that make uv follow pip's settings.

    Raises:
        UvUnusableError: If a setting has no translation.
    """
    variables = {}
    for name, value in settings.items():
        if name not in UV_VARIABLES:
            raise UvUnusableError(f"pip's setting `{name}` cannot be passed to uv")
        separator = "," if name == "find-links" else " "
        variables |= dict.fromkeys(UV_VARIABLES[name], separator.join(value.split()))
    if "extra-index-url" in settings:
        variables["UV_INDEX_STRATEGY"] = "unsafe-best-match"  # pip merges all indexes.
    return variables


def run_with_progress(command: Sequence[str], **variables: str) -> int:
    """Run a command, print the elapsed time now and then, and return the exit code."""
    start = time.monotonic()
    with subprocess.Popen(command, env=os.environ | variables) as process:
        while True:
            try:
                return process.wait(PROGRESS_INTERVAL_S)
            except subprocess.TimeoutExpired:
                print(f"  downloading and compiling, {time.monotonic() - start:.0f} s", flush=True)


def install_with_uv(arguments: Sequence[str]) -> None:
    """Run `uv pip install` with pip's settings, or raise UvUnusableError."""
    # Without -vvv, pip's setting `quiet` would hide the listing.
    listing = subprocess.run(
        [*PIP, "config", "list", "-vvv"], capture_output=True, text=True, check=False
    )
    if listing.returncode:
        raise UvUnusableError("pip's configuration cannot be read")
    variables = translate_for_uv(parse_pip_settings(listing.stdout))
    if not find_spec("uv") and run_with_progress(
        [*PIP, "install", "-qq", "--only-binary=uv", "uv"]
    ):
        raise UvUnusableError("uv cannot be installed")
    uv = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", sys.executable]
    # Without this option, uv would reuse its last build, and not compile an edited kernel.
    if run_with_progress([*uv, "--reinstall-package=weaklink", *arguments], **variables):
        raise UvUnusableError("uv failed")


def main(arguments: Sequence[str]) -> int:
    """Install with these arguments of `pip install`, and return the exit code."""
    try:
        install_with_uv(arguments)
    except UvUnusableError as error:
        print(f"{error}; installing with pip, which is slower ...", flush=True)
        return run_with_progress([*PIP, "install", "--quiet", *arguments])
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)
