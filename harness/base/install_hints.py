"""Instructions for installing missing prerequisites, for use in error messages."""

from __future__ import annotations

import sys
from pathlib import Path

NETEM_CURE = "a kernel with sch_netem, ifb, cls_flower and act_mirred, and iproute2"

NAMESPACES_HINT = "allow user namespaces (Docker: --security-opt seccomp=unconfined)"
NON_ROOT_HINT = f"run Weaklink as an ordinary user (Docker: --user), or {NAMESPACES_HINT}"


def apt(*packages: str) -> str:
    """Return the command that installs these packages on Debian and its derivatives."""
    return f"apt-get install {' '.join(packages)}"


def pip(library: str) -> str:
    """Return the command that installs a library for the running interpreter."""
    python, here = Path(sys.executable).absolute(), Path.cwd()
    shown = python.relative_to(here) if python.is_relative_to(here) else python
    return f"{shown} -m pip install {library}"
