"""Load the compiled kernels, if they were built from the current sources.

A *kernel* is an inner loop of a checker, a reader or a decoder. Each kernel module is ordinary
Python in Cython's pure-Python mode, and hatch_build.py compiles it when Weaklink is installed. The
name of each extension module contains a digest of all kernel sources. After a source is edited, the
old extensions are therefore not found, and the sources run uncompiled until they are built again.

A kernel must behave in the same way in C and in Python:

- Use the types of c_types.py. Cython infers the types of most local variables, but annotate each
  Boolean one, or it becomes a slow Python object. `cython --annotate` shows such variables.
- Keep values within 64 bits. `bit_at` and `mix_hash` are the operations that need unsigned words.
- Do not use negative indices. Compiled code checks every index, and rejects negative ones.
- Wrap a NumPy array in a `memoryview`, whose items are Python integers when run uncompiled.
- Declare the constants of inner loops with `cython.declare`. Other modules cannot import those.
- Call `poll_signals` in any loop that takes more than linear time and has no work limit. Signals
  enforce the time and memory limits, and compiled code does not handle them by itself.

The build hook runs this file on its own, so it imports only the standard library.
"""

from __future__ import annotations

import os
import sys
from functools import cache
from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec
from importlib.util import module_from_spec, source_hash, spec_from_file_location
from pathlib import Path

# Links are not resolved, because the simulator preloads only modules below the package's path.
_PACKAGE_DIR = Path(__file__).absolute().parents[2]


def _list_optional_kernels() -> list[str]:
    """Return the `KERNEL_MODULES` that optional packages register; see extensions.py.

    The registrations are loaded by their paths, because the build hook cannot import `weaklink`.
    """
    modules = []
    for path in sorted(_PACKAGE_DIR.glob("*/registrations.py")):
        spec = spec_from_file_location("registrations", path)
        assert spec is not None and spec.loader is not None
        registrations = module_from_spec(spec)
        spec.loader.exec_module(registrations)
        modules += vars(registrations).get("KERNEL_MODULES", ())
    return modules


KERNEL_MODULES = (  # The slowest to compile come first.
    "weaklink.checker.linearizability.decide.search.native.frontier_kernel",
    "weaklink.checker.transactions.graph_kernels",
    "weaklink.harness.history.column_kernels",
    "weaklink.harness.importers.edn_scanner",
    "weaklink.checker.linearizability.decide.search.native.table_kernels",
    "weaklink.checker.linearizability.decide.monitors.failed_cas",
    "weaklink.checker.linearizability.encode.encoding_kernels",
    "weaklink.checker.linearizability.decide.monitors.register_zones",
    "weaklink.checker.linearizability.decide.search.native.depth_first_kernel",
    "weaklink.harness.importers.cell_kernels",
    *_list_optional_kernels(),
)
# Cython generates this module. It has the support code that each kernel would otherwise repeat.
SHARED_MODULE = "weaklink.harness.base.cython_shared"
EXTENSION_MODULES = (*KERNEL_MODULES, SHARED_MODULE)
SLOWDOWN = "long or highly concurrent histories are checked up to 100 times more slowly"

C_TYPES_PATH = _PACKAGE_DIR / "harness/base/c_types.pxd"
EXTENSION_DIR = _PACKAGE_DIR / "harness/_compiled"


def source_path(module: str) -> Path:
    """Return the source file of one of the KERNEL_MODULES."""
    return _PACKAGE_DIR.joinpath(*module.split(".")[1:]).with_suffix(".py")


def extension_path(module: str) -> Path:
    """Return the file of one of the EXTENSION_MODULES, as built from the current sources."""
    name = module.rpartition(".")[2]
    return EXTENSION_DIR / f"{name}-{_digest_sources()}{EXTENSION_SUFFIXES[0]}"


@cache
def _digest_sources() -> str:
    paths = [C_TYPES_PATH, *map(source_path, KERNEL_MODULES)]
    return source_hash(b"\0".join(path.read_bytes() for path in paths)).hex()


def is_compilation_disabled() -> bool:
    """Return whether the user has asked for plain Python, with WEAKLINK_NATIVE=no."""
    return os.environ.get("WEAKLINK_NATIVE") == "no"


@cache
def are_kernels_compiled() -> bool:
    """Return whether this process uses the compiled kernels. It uses either all or none."""
    return not is_compilation_disabled() and all(
        extension_path(module).exists() for module in EXTENSION_MODULES
    )


def explain_uncompiled_kernels() -> str | None:
    """Return why the kernels run as plain Python and what to do, or None if they are compiled."""
    if are_kernels_compiled():
        return None
    if is_compilation_disabled():
        return "WEAKLINK_NATIVE=no disables the compiled checker. Unset it"
    built = EXTENSION_DIR.glob(f"*{EXTENSION_SUFFIXES[0]}")
    if any(_digest_sources() not in path.name for path in built):
        return (
            "the compiled checker is older than its sources. Install Weaklink again; in a "
            "checkout, `make demo` and `make test` do that"
        )
    return (
        "the checker was not compiled during installation. Install a C compiler and Python's "
        "headers (python3-dev), and then install Weaklink again with WEAKLINK_NATIVE=must"
    )


class _ExtensionFinder:
    """An import finder that substitutes the extension modules for the kernels' sources."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name in EXTENSION_MODULES and are_kernels_compiled():
            return spec_from_file_location(name, extension_path(name))
        return None


def install_extension_finder() -> None:
    """Make `import` prefer the compiled kernels. No file is read until a kernel is imported."""
    if _ExtensionFinder not in sys.meta_path:
        sys.meta_path.insert(0, _ExtensionFinder)
