"""Compile Weaklink's native code when a wheel or an editable installation is built.

The environment variable WEAKLINK_NATIVE selects what happens:

- `try` (the default): leave out whatever cannot be compiled. The package works without it.
- `must`: fail if anything cannot be compiled. Use this for wheels that you distribute.
- `no`: compile nothing.

An editable installation gets its binaries next to their sources, and keeps up-to-date ones.
A wheel is built in a temporary directory, so it neither uses nor changes those.
"""

from __future__ import annotations

import hashlib
import os
import platform
import runpy
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from typing import Any, NamedTuple

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

ROOT = Path(__file__).resolve().parent
MODES = ("try", "must", "no")
# Where ziglang has wheels. Requiring it elsewhere would make the installation fail.
ZIG_SYSTEMS = ("linux", "darwin")
ZIG_MACHINES = ("x86_64", "aarch64", "arm64")
CYTHON_DIRECTIVES = (
    "boundscheck=True",
    "wraparound=False",  # A negative index is out of bounds.
    "initializedcheck=False",  # An array that was never assigned fails the bounds check.
    "cdivision=False",  # Division rounds down, as in Python.
    "infer_types=True",
    "binding=False",  # This and the next avoid unused code.
    "auto_pickle=False",
)


class BuildError(Exception):
    """A compiler is missing or has failed."""


class Binary(NamedTuple):
    """A file that the hook builds.

    Attributes:
        path: Its place in the source tree, relative to ROOT.
        build: Writes the file to the given path, or raises BuildError. Its directory is private
            to this call, and may be used for intermediate files.
        outdated: A glob pattern, relative to the file's directory, for its earlier versions.
    """

    path: Path
    build: Callable[[Path], None]
    outdated: str


def list_binaries() -> list[Binary]:
    """Return everything to build. The slowest come first, because they are built in parallel."""
    return [*list_extensions(), *list_shims()]


def list_extensions() -> list[Binary]:
    """Return the extension modules of the kernels; see harness/base/kernels.py."""
    kernels = runpy.run_path(str(ROOT / "harness/base/kernels.py"))
    return [
        Binary(
            kernels["extension_path"](module).relative_to(ROOT),
            partial(build_extension, kernels, module),
            outdated=f"{module.rpartition('.')[2]}-*{EXTENSION_SUFFIXES[0]}",
        )
        for module in kernels["EXTENSION_MODULES"]
    ]


def build_extension(kernels: dict[str, Any], module: str, output: Path) -> None:
    """Translate a module to C with Cython, and compile it. `kernels` is kernels.py's globals."""
    include_dir = Path(sysconfig.get_path("include"))
    if not (include_dir / "Python.h").exists():
        raise BuildError(f"Python.h is not in {include_dir}: install python3-dev")
    shared_module = kernels["SHARED_MODULE"]
    c_source = output.with_name(f"{module.rpartition('.')[2]}.c")
    if module == shared_module:
        # This module is large, and no inner loop calls it.
        arguments = ["--generate-shared", str(c_source)]
        optimization = "-O0"
    else:
        # Cython finds c_types.pxd by its module name, and an sdist has no directory `weaklink`.
        package_dir = output.parent / "weaklink/harness/base"
        package_dir.mkdir(parents=True)
        shutil.copy(kernels["C_TYPES_PATH"], package_dir)
        arguments = [
            *("--module-name", module, "--shared", shared_module, "-I", str(output.parent)),
            *("-3", "--no-docstrings", "-X", ",".join(CYTHON_DIRECTIVES), "-o", str(c_source)),
            str(kernels["source_path"](module)),
        ]
        optimization = "-O1"
    run_tool([sys.executable, "-m", "cython", *arguments])
    flags = [optimization, "-fwrapv", "-DNDEBUG", "-w", "-shared", "-fPIC", f"-I{include_dir}"]
    if sys.platform == "darwin":
        flags += ["-undefined", "dynamic_lookup"]
    compile_c(c_source, output, flags)


def list_shims() -> list[Binary]:
    """Return the LD_PRELOAD shims, which exist only for Linux with glibc."""
    c_sources = runpy.run_path(str(ROOT / "harness/drivers/live/native/c_sources.py"))
    if (glibc := c_sources["glibc_version"]()) is None:
        return []
    return [
        Binary(
            c_sources["prebuilt_shim_path"](source, glibc).relative_to(ROOT),
            partial(compile_c, source, flags=c_sources["SHIM_FLAGS"]),
            outdated=f"{source.stem}-*.so",
        )
        for source in c_sources["SHIM_SOURCES"]
    ]


def compile_c(source: Path, output: Path, flags: Sequence[str]) -> None:
    """Compile and link a C file with `cc`, or with Zig's C compiler if there is no `cc`."""
    arguments = [str(source), "-o", str(output), *flags]
    if shutil.which("cc"):
        run_tool(["cc", *arguments])
    else:
        # By default, Zig optimizes for this CPU, and leaves 50 MB in the user's cache directory.
        cache = str(output.parents[1] / "zig-cache")
        run_tool(
            [sys.executable, "-m", "ziglang", "cc", "-mcpu=baseline", "-s", *arguments],
            ZIG_GLOBAL_CACHE_DIR=cache,
            ZIG_LOCAL_CACHE_DIR=cache,
        )


def run_tool(command: Sequence[str], **environment: str) -> None:
    """Run a command with additional environment variables, and raise BuildError if it fails."""
    try:
        result = subprocess.run(
            command, capture_output=True, text=True, errors="replace", env=os.environ | environment
        )
    except OSError as error:
        raise BuildError(f"{shlex.join(command)}: {error}") from None
    if result.returncode:
        raise BuildError(f"{shlex.join(command)}:\n{result.stdout}{result.stderr}".strip())


def read_mode() -> str:
    """Return the value of WEAKLINK_NATIVE, or raise BuildError if it is invalid."""
    mode = os.environ.get("WEAKLINK_NATIVE") or "try"
    if mode not in MODES:
        raise BuildError(f"WEAKLINK_NATIVE is {mode!r}, but must be one of: {', '.join(MODES)}")
    return mode


class NativeBuildHook(BuildHookInterface):
    """Adds the binaries to the wheel or to the source tree, and a few pages to the wheel."""

    def dependencies(self) -> list[str]:
        """Require Cython, and a compiler from PyPI, which is large, if this machine has none."""
        if read_mode() == "no":
            return []
        has_zig_wheel = sys.platform in ZIG_SYSTEMS and platform.machine() in ZIG_MACHINES
        needs_zig = has_zig_wheel and not shutil.which("cc")
        return ["cython>=3.1,<4", *(["ziglang>=0.13"] if needs_zig else [])]

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Build the binaries. `version` is "standard" for a wheel, or "editable"."""
        self._scratch = tempfile.TemporaryDirectory(prefix="weaklink-build-")
        if version != "editable":
            for page in runpy.run_path(str(ROOT / "harness/base/manual.py"))["PAGES_OUTSIDE_DOCS"]:
                build_data["force_include"][page] = f"weaklink/{page}"
        binaries = [] if read_mode() == "no" else list_binaries()
        if version == "editable":
            binaries = [binary for binary in binaries if not _is_up_to_date(binary)]
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            outputs = list(pool.map(self._build, binaries))
        for binary, output in zip(binaries, outputs, strict=True):
            if output is None:
                continue
            if version == "editable":
                _install_in_tree(binary, output)
            else:
                build_data["force_include"][str(output)] = f"weaklink/{binary.path.as_posix()}"
                build_data.update(pure_python=False, infer_tag=True)

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the temporary directory."""
        self._scratch.cleanup()

    def _build(self, binary: Binary) -> Path | None:
        """Build a binary in the temporary directory, and return its path, or None if left out."""
        output = Path(tempfile.mkdtemp(dir=self._scratch.name), binary.path.name)
        try:
            binary.build(output)
        except BuildError as error:
            if read_mode() == "must":
                raise
            self.app.display_warning(f"{binary.path} was not built, and is left out: {error}")
            return None
        return output


def _stamp_path(binary: Binary) -> Path:
    """Return the file whose existence shows that this hook built the installed binary.

    The binary's name covers its sources. The stamp's name adds its contents and the options in this
    file, so that installing again replaces a damaged binary.
    """
    digest = hashlib.sha256((ROOT / binary.path).read_bytes() + Path(__file__).read_bytes())
    return ROOT / "build/native" / f"{binary.path.name}-{digest.hexdigest()}"


def _is_up_to_date(binary: Binary) -> bool:
    return (ROOT / binary.path).exists() and _stamp_path(binary).exists()


def _install_in_tree(binary: Binary, output: Path) -> None:
    """Move a new binary beside its source, and remove its earlier versions."""
    destination = ROOT / binary.path
    destination.parent.mkdir(exist_ok=True)
    # Overwriting a library in place would crash the processes that have loaded it.
    for path in [destination, *destination.parent.glob(binary.outdated)]:
        path.unlink(missing_ok=True)
    shutil.move(output, destination)
    stamp = _stamp_path(binary)
    stamp.parent.mkdir(parents=True, exist_ok=True)
    stamp.touch()
