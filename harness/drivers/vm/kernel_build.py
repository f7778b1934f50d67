"""Compile the guest's kernel from the source of Linux and the files in kernel/.

The result depends on the compiler and the C library, but not on the directory, the user or the
time. kernel_cache.py decides when to build, and where.
"""

from __future__ import annotations

import errno
import os
import re
import shutil
import subprocess
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path

from weaklink.harness.base.cpu_count import available_cpus
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.install_hints import apt_install_command
from weaklink.harness.base.log import log_warning
from weaklink.harness.drivers.live.platforms.local.hosts import ReaperProcess
from weaklink.harness.drivers.live.processes.process_tree import MARK_VARIABLE
from weaklink.harness.drivers.vm import linux_source
from weaklink.harness.machine.installer.installation import Installation

# The Debian package of each program that the build runs.
_TOOL_PACKAGES = {
    "gcc": "gcc",
    "ld": "binutils",
    "strip": "binutils",
    "make": "make",
    "flex": "flex",
    "bison": "bison",
    "bc": "bc",
    "patch": "patch",
}
# These have the same name on conda-forge, and no effect on the compiled code.
_CONDA_TOOLS = frozenset({"make", "flex", "bison", "bc", "patch"})
_INHERITED_VARIABLES = ("HOME", "LD_LIBRARY_PATH")
_FIXED_VARIABLES = {
    "LC_ALL": "C",
    "KBUILD_BUILD_TIMESTAMP": "Fri Jan  1 00:00:00 UTC 2027",
    "KBUILD_BUILD_USER": "weaklink",
    "KBUILD_BUILD_HOST": "weaklink",
    "KBUILD_BUILD_VERSION": "1",
}
# The kernel contains its configuration, in which Kconfig would record the versions of these unused
# tools. Machines that have them would then get different kernels.
_MAKE = ("make", "ARCH=um", "RUSTC=false", "BINDGEN=false", "PAHOLE=/nonexistent")
_EXPECTED_OBJECTS = 900  # For the progress messages only.
_OBJECTS_PER_MESSAGE = _EXPECTED_OBJECTS // 10
_OUTPUT_TAIL_LINES = 20


def list_missing_tools() -> list[str]:
    """Return the Debian packages that the build needs, and this machine does not have."""
    missing = [package for tool, package in _TOOL_PACKAGES.items() if not shutil.which(tool)]
    if "gcc" in missing or not _has_static_libc():
        missing.append("libc6-dev")
    return list(dict.fromkeys(missing))


def _has_static_libc() -> bool:
    command = ["gcc", "-print-file-name=libc.a"]
    return os.path.isabs(subprocess.run(command, capture_output=True, check=False).stdout)


def can_install_tools(packages: Sequence[str]) -> bool:
    """Return whether Weaklink can supply these missing packages itself, without root."""
    return not packages or (_CONDA_TOOLS.issuperset(packages) and find_spec("rattler") is not None)


def provide_tools() -> str:
    """Return a PATH that has all tools of the build. Install small ones from conda-forge.

    Raises:
        InfrastructureError: If a tool is missing, and cannot be installed.
    """
    search_path = os.environ.get("PATH", os.defpath)
    missing = list_missing_tools()
    if not missing:
        return search_path
    reason = ""
    if can_install_tools(missing):
        installation = Installation(missing)
        try:
            installation.install()
        except (InfrastructureError, UserError) as error:
            reason = f" ({error})"
        else:
            return os.pathsep.join([search_path, installation.search_path])
    raise InfrastructureError(
        f"building the kernel of the driver `vm` needs {', '.join(missing)}{reason}: "
        f"{apt_install_command(*missing)}",
        code=ErrorCode.DEPENDENCY_MISSING,
        program=missing[0],
    )


def build_kernel(changes: Path, workspace: Path, search_path: str, destination: Path) -> None:
    """Build a kernel, and move it to `destination` once it is complete.

    Args:
        changes: The directory with kernel.config, hooks.patch and src/.
        workspace: A directory to create, on the file system of `destination`. It is removed, and
            the compilers are ended, even if this process is killed.
        search_path: The result of `provide_tools`.
        destination: The path of the kernel's executable.

    Raises:
        InfrastructureError: If the source is not available, or a step fails.
        OSError: If a file cannot be written, also by a compiler that finds the disk full.
    """
    tree = workspace / "linux"
    with _create_workspace(workspace) as mark:
        environment = {
            **{name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ},
            **_FIXED_VARIABLES,
            "PATH": search_path,
            "TMPDIR": str(workspace),
            MARK_VARIABLE: mark,
        }
        linux_source.fetch_source(tree)

        # The copies cannot change during the build, and their paths are short and plain.
        shutil.copyfile(changes / "kernel.config", tree / "kernel.config")
        shutil.copyfile(changes / "hooks.patch", tree / "hooks.patch")
        _copy_new_files(changes / "src", tree)
        _run_step(["patch", "-p1", "--force", "--fuzz=0", "-i", "hooks.patch"], tree, environment)
        _run_step([*_MAKE, "allnoconfig", "KCONFIG_ALLCONFIG=kernel.config"], tree, environment)
        _require_options(tree)

        jobs = available_cpus()
        log_warning(f"Compiling the kernel on {jobs} CPU{'s' if jobs > 1 else ''}")
        _run_step([*_MAKE, f"-j{jobs}", "linux"], tree, environment)
        _run_step(["strip", "-o", "linux.stripped", "linux"], tree, environment)
        with open(tree / "linux.stripped", "rb") as kernel:
            os.fsync(kernel.fileno())
        os.replace(tree / "linux.stripped", destination)


@contextmanager
def _create_workspace(workspace: Path) -> Iterator[str]:
    """Create a directory, and yield the mark of the processes that must end before its removal."""
    reaper = ReaperProcess()
    try:
        reaper.register_cleanup(["rm", "-rf", str(workspace)])
        workspace.mkdir()
        yield reaper.mark
    finally:
        reaper.close()
        shutil.rmtree(workspace, ignore_errors=True)  # The reaper's commands have a time limit.


def _copy_new_files(directory: Path, tree: Path) -> None:
    (tree / "arch/um/weaklink").mkdir()
    for path in directory.iterdir():
        target = "arch/um/include/shared" if path.name == "weaklink.h" else "arch/um/weaklink"
        shutil.copyfile(path, tree / target / path.name)


def _require_options(tree: Path) -> None:
    """Raise if Kconfig has dropped an option, as it silently does if a dependency is not met."""
    wanted = (tree / "kernel.config").read_text().splitlines()
    actual = set((tree / ".config").read_text().splitlines())
    dropped = [line for line in wanted if line.startswith("CONFIG_") and line not in actual]
    if dropped:
        raise InfrastructureError(
            f"cannot build the kernel: its configuration lacks {', '.join(dropped)}",
            code=ErrorCode.INSTALL_FAILED,
        )


def _run_step(command: Sequence[str], tree: Path, environment: Mapping[str, str]) -> None:
    """Run a command in the source tree, and report how many files it has compiled."""
    messages: deque[str] = deque(maxlen=_OUTPUT_TAIL_LINES)
    object_count = 0
    with subprocess.Popen(
        command,
        cwd=tree,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        start_new_session=True,
    ) as process:
        try:
            for line in process.stdout or ():
                if line.startswith("  CC "):
                    object_count += 1
                    _report_progress(object_count)
                elif not re.match(r"  [A-Z]+ ", line):  # Kbuild announces its other steps likewise.
                    messages.append(line)
        except BaseException:
            process.kill()  # The reaper ends its children.
            raise
    if not process.returncode:
        return
    output = "".join(messages).rstrip()
    for number in (errno.ENOSPC, errno.EDQUOT):
        if os.strerror(number) in output:
            raise OSError(number, os.strerror(number))
    raise InfrastructureError(
        f"cannot build the kernel: `{' '.join(command)}` exited with status "
        f"{process.returncode}:\n{output}",
        code=ErrorCode.INSTALL_FAILED,
    )


def _report_progress(object_count: int) -> None:
    if object_count % _OBJECTS_PER_MESSAGE == 0 and object_count < _EXPECTED_OBJECTS:
        log_warning(f"Compiling the kernel: {object_count / _EXPECTED_OBJECTS:.0%}")
