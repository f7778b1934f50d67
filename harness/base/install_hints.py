"""Instructions for installing missing prerequisites, for use in error messages."""

from __future__ import annotations

import sys
from pathlib import Path

NEEDS_LINUX = "needs Linux"  # The result of a probe that no installation can change.
NETEM_HINT = "a kernel with sch_netem, ifb, cls_flower and act_mirred, and iproute2"
NFQUEUE_HINT = "a kernel with xt_NFQUEUE, and iptables (apt-get install iptables)"

NAMESPACES_HINT = "allow user namespaces (Docker: --security-opt seccomp=unconfined)"
NON_ROOT_HINT = f"run Weaklink as an ordinary user (Docker: --user), or {NAMESPACES_HINT}"


def apt_install_command(*packages: str) -> str:
    """Return the command that installs these packages on Debian and its derivatives."""
    return f"apt-get install {' '.join(packages)}"


def conda_install_command(package: str) -> str:
    """Return the command that installs a package from conda-forge."""
    return f"conda install --channel conda-forge {package}"


def pip_install_command(library: str) -> str:
    """Return the command that installs a library for the running interpreter."""
    python, cwd = Path(sys.executable).absolute(), Path.cwd()
    display_path = python.relative_to(cwd) if python.is_relative_to(cwd) else python
    return f"{display_path} -m pip install {library}"
