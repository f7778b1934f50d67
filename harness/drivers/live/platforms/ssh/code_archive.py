"""Collect the code that an SSH host or a Dask worker needs into zip archives."""

from __future__ import annotations

import ast
import hashlib
import io
import os
import sys
import sysconfig
import zipfile
from collections.abc import Collection, Iterable, Iterator
from importlib.util import find_spec
from pathlib import Path

from msgspec import Struct

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.base.plugins import SEEDED_BUGS_DIR
from weaklink.harness.base.project_imports import resolve_module_name

PROJECT_PACKAGE = "weaklink"
# The parts of the package that nodes and agents may import.
AGENT_PARTS = (
    "__init__.py",
    "bench/",
    "checker/__init__.py",
    "checker/interface.py",
    "checker/proof/",
    "harness/",
    "nemesis/",
    "systems/",
)
TEMPLATES_PREFIX = f"{PROJECT_PACKAGE}/harness/report/templates/"
# These are next to the code of Weaklink or of an optional package, but no run needs them.
DEVELOPMENT_DIRECTORIES = ("bench", "docs", "tests")
# These are specific to a Python version and a platform.
COMPILED_PACKAGES = ("msgspec", "uvloop")
# These are not needed at run time. The checker does read its .pxd file, to find its extensions.
EXCLUDED_SUFFIXES = (".pyc", ".pyi", ".pyx", ".pxi")
SITE_DIRECTORY_NAMES = {"site-packages", "dist-packages"}  # Where pip installs packages.
_PACKAGE_DIR = Path(__file__).absolute().parents[5]
_ZIP_TIMESTAMP = (1980, 1, 1, 0, 0, 0)


class CodeArchive(Struct, frozen=True):
    """A set of files to upload as a zip archive. `name` includes the hash of their contents."""

    name: str
    files: tuple[tuple[str, Path], ...]  # (name in the archive, local path)

    def to_zip_bytes(self) -> bytes:
        """Build the zip file. The result is reproducible, because timestamps are fixed."""
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED, compresslevel=6) as zip_file:
            for arcname, path in self.files:
                zip_file.writestr(zipfile.ZipInfo(arcname, _ZIP_TIMESTAMP), path.read_bytes(), 8)
        return buffer.getvalue()


def build_agent_archives(system: str) -> tuple[CodeArchive, CodeArchive]:
    """Return the two archives to upload to a remote host: compiled packages, and Weaklink.

    If `system` has the form "module:Factory", the second archive also includes that module and the
    user modules that it imports.

    Raises:
        UserError: If a module cannot be found.
    """
    packages = [file for name in COMPILED_PACKAGES for file in _module_files(name)]
    project = [
        (name, path)
        for name, path in _project_files()
        if name.partition("/")[2].startswith(AGENT_PARTS) and not name.startswith(TEMPLATES_PREFIX)
    ]
    if ":" in system:
        project += _user_module_files(resolve_module_name(system.partition(":")[0]))
    return _make_archive("packages", packages), _make_archive("project", project)


def build_full_archive() -> CodeArchive:
    """Return an archive of Weaklink and all user modules that this process has imported."""
    imported = [name for name, module in sys.modules.items() if getattr(module, "__spec__", None)]
    top_level = [name for name in imported if "." not in name and _is_user_module(name)]
    return _make_archive("run", [*_project_files(), *_user_module_files(*top_level)])


def _make_archive(prefix: str, files: Iterable[tuple[str, Path]]) -> CodeArchive:
    """Return an archive of `(archive name, path)` pairs, named by `prefix` and a content hash."""
    ordered = tuple(sorted(dict(files).items()))
    digest = hashlib.sha256()
    for arcname, path in ordered:
        body = path.read_bytes()
        digest.update(b"%s\0%d\0" % (arcname.encode(), len(body)) + body)
    return CodeArchive(f"{prefix}-{digest.hexdigest()[:24]}", ordered)


def _project_files() -> list[tuple[str, Path]]:
    """Return `(archive name, path)` for each of Weaklink's files, including its seeded bugs."""
    seeded_bugs = [
        (f"{PROJECT_PACKAGE}/bench/bugs/{path.name}", path) for path in SEEDED_BUGS_DIR.glob("*.py")
    ]
    packages = [_PACKAGE_DIR, *_PACKAGE_DIR.iterdir()]
    skipped = {package / name for package in packages for name in DEVELOPMENT_DIRECTORIES}
    files = [
        (f"{PROJECT_PACKAGE}/{path.relative_to(_PACKAGE_DIR).as_posix()}", path)
        for path in _walk_files(_PACKAGE_DIR, skipped)
    ]
    return [*files, *seeded_bugs]


def _module_files(name: str) -> list[tuple[str, Path]]:
    """Return `(archive name, path)` for each file of a top-level module or package."""
    spec = find_spec(name)
    if spec is not None and spec.submodule_search_locations:
        return [
            (f"{name}/{path.relative_to(directory).as_posix()}", path)
            for directory in map(Path, spec.submodule_search_locations)
            for path in _walk_files(directory)
        ]
    if spec is not None and spec.origin and Path(spec.origin).is_file():
        path = Path(spec.origin)
        return [(name + "".join(path.suffixes), path)]  # The name may be an alias.
    raise UserError(f"system: no module named {name!r}; add its directory to PYTHONPATH")


def _walk_files(directory: Path, skipped: Collection[Path] = ()) -> Iterator[Path]:
    """Yield the files under a directory in sorted order.

    The `skipped` directories, EXCLUDED_SUFFIXES and dangling links are left out.
    """
    for path in sorted(directory.iterdir()):
        if path.is_dir():
            if path.name != "__pycache__" and path not in skipped:
                yield from _walk_files(path, skipped)
        elif path.is_file() and path.suffix not in EXCLUDED_SUFFIXES:
            yield path


def _user_module_files(*modules: str) -> list[tuple[str, Path]]:
    """Return the files of a user's modules and, transitively, of the user modules they import."""
    visited = {PROJECT_PACKAGE}
    sources = []
    pending = [module.partition(".")[0] for module in modules]
    while pending:
        name = pending.pop()
        if name in visited:
            continue
        visited.add(name)
        files = _module_files(name)
        sources += files
        imported = {
            module
            for _, path in files
            if path.suffix == ".py"
            for module in _imported_modules(_parse_source(path))
        }
        pending += filter(_is_user_module, imported - visited)
    return sources


def _parse_source(path: Path) -> ast.Module:
    source = path.read_bytes()
    # Python 3.11 raises SystemError if a collection lets other code parse in the meantime, as
    # Dask's threads do when they format a traceback (CPython issue 106905).
    with gc_paused():
        return ast.parse(source)


def _imported_modules(node: ast.AST) -> Iterator[str]:
    """Yield the names of the top-level modules that a syntax tree imports."""
    if isinstance(node, ast.Import):
        yield from (alias.name.partition(".")[0] for alias in node.names)
    elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
        yield node.module.partition(".")[0]
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.expr):  # Most nodes are in expressions, and no import is.
            yield from _imported_modules(child)


def _is_user_module(name: str) -> bool:
    """Return whether a module has files outside the standard library and installed packages."""
    if name in sys.stdlib_module_names or name == "__main__":
        return False
    spec = find_spec(name)
    if spec is None:
        return False
    locations = [*(spec.submodule_search_locations or ()), spec.origin or ""]
    if not any(map(os.path.exists, locations)):  # It was deleted after it had been imported.
        return False
    stdlib = sysconfig.get_path("stdlib")  # `stdlib_module_names` is incomplete.
    return not any(
        SITE_DIRECTORY_NAMES & set(Path(location).parts) or location.startswith(stdlib)
        for location in locations
    )
