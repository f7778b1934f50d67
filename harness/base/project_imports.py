"""Keep Weaklink's own imports out of the user's project, while the user's code imports from it.

A *project directory* is the working directory, or one from which a plan loads Python code. It may
be anywhere on `sys.path`, and may have files such as `click.py` or `random.py`. A process has only
one module of each name, so `ProjectFinder` hides these files:

- A *reserved* name, one of the standard library or of a dependency, is hidden from everyone.
  A plan can still name such a module, which is then imported under an alias.
- Every name is hidden from the import statements in reserved modules. They try many optional
  packages, such as `brotli`, that are usually not installed.

Python imports modules before it runs any of Weaklink's code. Weaklink therefore starts its own
processes with `-P` and `make_import_variables`, and they add the project directories themselves.

Every process imports this module first, so it imports next to nothing.
"""

from __future__ import annotations

import os
import sys
from importlib import machinery

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import FrameType, ModuleType

# The project directories on the parent's `sys.path`. An empty entry stands for all other entries.
PROJECT_PATH_VARIABLE = "WEAKLINK_PROJECT_PATH"
ALIAS_PREFIX = "_project_"

# The modules of all direct and indirect dependencies, including optional client libraries. Their
# metadata is slow to read, and missing on remote hosts. A test compares this list with it.
_DEPENDENCY_MODULES = """
    PIL _cffi_backend _sodium _yaml aio_pika aiormq aiosmtpd anyio asyncmy asyncpg attr attrs bcrypt
    bson certifi cffi charset_normalizer click cloudpickle contourpy cryptography cycler dask
    dateutil distributed dns docker dotenv fontTools fsspec gridfs h11 hpack httpcore httpx idna
    importlib_metadata invoke jinja2 jmespath kazoo kiwisolver lazy_importer locket markdown_it
    markupsafe matplotlib mdurl mpl_toolkits msgpack msgspec multidict nacl nats networkx numpy
    packaging pamqp paramiko partd propcache psutil public pycparser pygments pylab pymongo
    pyparsing redis regex requests rich shellingham six sortedcontainers tblib tlz toolz tornado
    trustme typing_extensions tzdata urllib3 uvloop yaml yarl zict zipp async_timeout
    confluent_kafka pip rattler grpc grpc_reflection grpc_tools
"""
RESERVED_MODULES = sys.stdlib_module_names | {"weaklink", *_DEPENDENCY_MODULES.split()}

_project_directories: set[str] = set()
_inherited_path = os.environ.get(PROJECT_PATH_VARIABLE)  # None unless Weaklink started the process.


class ProjectFinder(machinery.FileFinder):
    """Finds the modules in one project directory, except those that Weaklink must not import."""

    def find_spec(
        self, fullname: str, target: ModuleType | None = None
    ) -> machinery.ModuleSpec | None:
        """Return how to import a module or its alias, or None if it is missing or hidden."""
        spec = super().find_spec(fullname.removeprefix(ALIAS_PREFIX), target)
        if spec is None or "." in fullname:  # The directory may also be a package.
            return spec
        if fullname.startswith(ALIAS_PREFIX):
            from importlib.util import spec_from_file_location

            return spec_from_file_location(fullname, spec.origin) if spec.origin else None
        if not _is_weaklink_running():
            return spec
        is_hidden = fullname in RESERVED_MODULES or _is_reserved_importer(sys._getframe(1))
        return None if is_hidden else spec


def protect_own_imports() -> None:
    """Start hiding the project's modules from Weaklink. Calling this again has no ill effect."""
    if _create_finder not in sys.path_hooks:
        sys.path_hooks.insert(0, _create_finder)
    if _inherited_path is None:
        add_project_directory(os.curdir)
        return

    entries = _inherited_path.split(os.pathsep)
    others = [entry for entry in sys.path if entry not in entries]
    sys.path.clear()
    for entry in entries:
        if entry:
            add_project_directory(entry)
            sys.path.append(entry)
        else:
            sys.path.extend(others)


def add_project_directory(directory: str) -> None:
    """Treat a directory as the user's, unless Python or Weaklink is installed in it."""
    directory = _resolve(directory)
    if not directory or directory in _project_directories or _is_installation(directory):
        return
    _project_directories.add(directory)
    for entry in list(sys.path_importer_cache):
        if _resolve(entry) == directory:
            sys.path_importer_cache.pop(entry, None)


def resolve_module_name(name: str) -> str:
    """Return the name by which to import a module that the user has named.

    That is an alias if the name is reserved, and a project directory on `sys.path` has the module.
    """
    package = name.partition(".")[0]
    if package == "weaklink" or package not in RESERVED_MODULES:
        return name
    add_project_directory(os.curdir)
    return ALIAS_PREFIX + name if machinery.PathFinder.find_spec(ALIAS_PREFIX + package) else name


def make_import_variables() -> dict[str, str]:
    """Return the environment variables that pass `sys.path` on to one of Weaklink's processes."""
    add_project_directory(os.curdir)
    python_path = []
    project_path = []
    for entry in sys.path:
        directory = _resolve(entry)
        if directory in _project_directories:
            project_path.append(directory)
        elif directory:
            python_path.append(os.path.abspath(entry))
        if directory == _resolve(os.path.dirname(os.__file__)):
            project_path.append("")  # Keep each directory before or after the installed packages.
    return {
        "PYTHONPATH": os.pathsep.join(dict.fromkeys(python_path)),
        PROJECT_PATH_VARIABLE: os.pathsep.join(dict.fromkeys([*project_path, ""])),
    }


def _create_finder(entry: str) -> ProjectFinder:
    if _resolve(entry) not in _project_directories:
        raise ImportError("not a project directory")  # Python then tries the next hook.
    return ProjectFinder(
        entry,
        (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
        (machinery.SourceFileLoader, machinery.SOURCE_SUFFIXES),
        (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
    )


def _resolve(path: str) -> str:
    """Return the real path, or "" if `path` is relative to a deleted working directory."""
    try:
        return os.path.realpath(path)
    except OSError:
        return ""


def _is_installation(directory: str) -> bool:
    standard_library = os.path.dirname(os.__file__)
    weaklink_parent = os.path.dirname(sys.modules["weaklink"].__path__[0])
    if directory in (_resolve(standard_library), _resolve(weaklink_parent)):
        return True
    return os.path.basename(directory) in ("site-packages", "dist-packages", "lib-dynload")


def _is_reserved_importer(frame: FrameType) -> bool:
    """Return whether `frame` is executing an import statement of a reserved module.

    A call, such as one of `import_module` or `pickle.loads`, does not count, because that is how
    Weaklink loads the user's modules.
    """
    from opcode import opname

    for caller in _walk_stack(frame):
        # Skip the import system, and finders that delegate to it, such as pytest's.
        if _get_package(caller) != "importlib" and caller.f_code.co_name != "find_spec":
            instruction = opname[caller.f_code.co_code[caller.f_lasti]]
            return instruction == "IMPORT_NAME" and _get_package(caller) in RESERVED_MODULES
    return False


def _is_weaklink_running() -> bool:
    """Return whether Weaklink started this process, or any thread is inside a call to Weaklink.

    At other times, a program that has imported Weaklink, such as pytest, is left alone.
    """
    if _inherited_path is not None:
        return True
    return any(
        _get_package(frame) == "weaklink" and frame.f_globals is not globals()
        for innermost in sys._current_frames().values()
        for frame in _walk_stack(innermost)
    )


def _walk_stack(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _get_package(frame: FrameType) -> str:
    """Return the top-level package or module whose code a frame executes."""
    name: str = frame.f_globals.get("__package__") or frame.f_globals.get("__name__") or ""
    return name.partition(".")[0]
