"""Import modules by name: the user's plugins, registered components, and seeded bugs."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from importlib import import_module
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Any, TypeVar

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.project_imports import resolve_module_name

# In a checkout, these subpackages look like top-level packages.
SUBPACKAGE_NAMES = {"harness", "checker", "systems", "workloads", "nemesis"}
SEEDED_BUGS_PACKAGE = "bench.bugs"
# A checkout, a wheel and the code archive for remote hosts have it at the same relative path.
SEEDED_BUGS_DIR = Path(__file__).resolve().parents[2] / "bench" / "bugs"

T = TypeVar("T")


def import_object(import_path: str) -> Any:
    """Import and return the object that "module:name" refers to.

    Raises:
        UserError: If the import fails.
    """
    module, _, name = import_path.partition(":")
    try:
        return getattr(import_module(resolve_module_name(module)), name)
    except ModuleNotFoundError as error:
        hint = "" if module.startswith("weaklink.") else "; add its directory to PYTHONPATH"
        if Path(f"{error.name}.py").is_file():
            hint = f"; {error.name}.py is in the current directory: run with PYTHONPATH=."
        elif error.name in SUBPACKAGE_NAMES:
            hint += "; if you meant Weaklink's package, import its public names from `weaklink`"
        raise UserError(f"{error}{hint}", code=ErrorCode.IMPORT_FAILED) from error
    except (ImportError, AttributeError, TypeError, ValueError, SyntaxError) as error:
        raise UserError(str(error), code=ErrorCode.IMPORT_FAILED) from error


def import_seeded_bugs(module_name: str) -> Any:
    """Import a module of `bench.bugs`, in any process and from any working directory.

    The package is loaded by its path. Adding the checkout to `sys.path` instead would expose names
    such as `tests` and `checker` to the system under test.
    """
    if SEEDED_BUGS_PACKAGE not in sys.modules:
        spec = spec_from_file_location(SEEDED_BUGS_PACKAGE, SEEDED_BUGS_DIR / "__init__.py")
        assert spec is not None and spec.loader is not None
        sys.modules[SEEDED_BUGS_PACKAGE] = package = module_from_spec(spec)
        spec.loader.exec_module(package)
    return import_module(module_name)


class LazyRegistry(Mapping[str, T]):
    """A mapping that imports each of its values when it is first looked up.

    Attributes:
        import_paths: The "module:name" reference of each value.
    """

    def __init__(self, import_paths: Mapping[str, str]) -> None:
        self.import_paths = import_paths

    def __getitem__(self, name: str) -> T:
        module, _, attribute = self.import_paths[name].partition(":")
        value: T = getattr(import_module(module), attribute)
        return value

    def __contains__(self, name: object) -> bool:
        return name in self.import_paths

    def __iter__(self) -> Iterator[str]:
        return iter(self.import_paths)

    def __len__(self) -> int:
        return len(self.import_paths)
