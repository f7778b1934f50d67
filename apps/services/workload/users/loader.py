"""Import the user's module, and describe the operations and properties that it defines."""

from __future__ import annotations

import inspect
import os
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from importlib import import_module, invalidate_caches
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Any

from weaklink.apps.services.properties.python_declarations import PythonOperation
from weaklink.apps.services.properties.syntax import DEFAULT_WITHIN, LIVE_SETTLE, PythonProperty
from weaklink.apps.services.workload.users.api import (
    MARK_ATTRIBUTE,
    OperationMark,
    PropertyMark,
    User,
)
from weaklink.apps.services.workload.users.assertions import InstrumentingLoader
from weaklink.apps.services.workload.users.outcomes import describe_user_exception
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.base.project_imports import add_project_directory, resolve_module_name

# By search path and name: the module, and its source when it was imported.
_modules: dict[tuple[tuple[str, ...], str], tuple[ModuleType, bytes]] = {}


class _InstrumentingFinder:
    """Instruments the assertions of the user's modules: `name`, and others that are not installed.

    Args:
        name: The module that the plan names.
        directories: The directories of the user's other modules.
    """

    def __init__(self, name: str, directories: Sequence[str]) -> None:
        self._name = name
        self._directories = directories

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return how to import one of the user's modules, or None for any other module."""
        spec = PathFinder.find_spec(name, path)
        if not (spec and spec.origin and isinstance(spec.loader, SourceFileLoader)):
            return None
        depth = name.count(".")
        if spec.submodule_search_locations:  # A package's origin is its __init__.py.
            depth += 1
        root = Path(spec.origin).parents[depth]
        is_local = str(root) in self._directories and not name.startswith("weaklink.")
        if name != self._name and not is_local:
            return None
        spec.loader = InstrumentingLoader(name, spec.origin)
        return spec


def import_user_module(name: str, python_path: str) -> ModuleType:
    """Import a module from `python_path`, the current directory or `sys.path`, in that order.

    The module is executed again if its file has changed, or if something else imported it.

    Raises:
        OptionError: If it is not found, or raises an exception.
    """
    if name == "__main__":
        message = "a script cannot be imported again; define this in a module next to the plan"
        raise OptionError((), message, OptionCode.PLUGIN_FAILED)
    directories = tuple(dict.fromkeys((os.path.abspath(python_path), os.getcwd())))
    if cached := _modules.get((directories, name)):
        if _read_source(cached[0]) == cached[1]:
            return cached[0]
    for directory in directories:
        add_project_directory(directory)
    added = [directory for directory in directories if directory not in sys.path]
    original_path = sys.path[:]
    sys.path[:0] = directories
    invalidate_caches()
    import_name = resolve_module_name(name)
    shadowed = sys.modules.pop(import_name, None)
    finder = _InstrumentingFinder(import_name, directories)
    sys.meta_path.insert(0, finder)
    try:
        module = import_module(import_name)
    except (Exception, SystemExit) as error:
        message = describe_user_exception(error)
        if isinstance(error, ModuleNotFoundError) and f"{name}.".startswith(f"{error.name}."):
            file = f"{name.replace('.', '/')}.py"
            message = (
                f"cannot find {file} next to the plan, in the current directory or on sys.path"
            )
        raise OptionError((), message, OptionCode.PLUGIN_FAILED) from error
    finally:
        sys.meta_path.remove(finder)
        # Operations may import more of the user's modules, which must not shadow installed ones.
        extended = [entry for entry in sys.path if entry not in (*original_path, *directories)]
        sys.path[:] = [*extended, *original_path, *added]
        if shadowed:
            sys.modules[import_name] = shadowed
    _modules[directories, name] = module, _read_source(module)
    return module


def _read_source(module: ModuleType) -> bytes:
    try:
        return Path(module.__file__ or "").read_bytes()
    except OSError:
        return b""


def load_user_class(reference: str, python_path: str) -> tuple[type[User], ModuleType]:
    """Return the `User` subclass that "module:Class" names, and that module.

    Raises:
        OptionError: If there is no such class.
    """
    module_name, _, name = reference.partition(":")
    module = import_user_module(module_name, python_path)
    classes = {
        key: value
        for key, value in vars(module).items()
        if isinstance(value, type) and issubclass(value, User) and value is not User
    }
    if name in classes:
        return classes[name], module
    if hasattr(module, name):
        problem = f"{name} must be a subclass of weaklink.User"
    else:
        hint = suggest_spelling(name, classes) if classes else "define a subclass of weaklink.User"
        problem = f"there is no class {name!r}: {hint}"
    raise _definition_error(getattr(module, name, module), problem)


def describe_operations(user_class: type[User]) -> tuple[PythonOperation, ...]:
    """Return the operations of a class, including inherited ones, in the order of definition.

    Raises:
        OptionError: If there are none, or one of them is invalid.
    """
    members: dict[str, Any] = {}
    for base in reversed(user_class.__mro__):
        members.update(vars(base))
    marks = {name: mark for name, member in members.items() if (mark := _get_mark(member))}
    if not marks:
        problem = f"{user_class.__name__} has no method with the decorator @weaklink.operation"
        raise _definition_error(user_class, problem)
    for hook in ("on_start", "on_stop"):
        if inspect.iscoroutinefunction(members[hook]):
            raise _definition_error(members[hook], f"{hook} must not use `async def`")

    operations = []
    for name, mark in marks.items():
        method = members[name]
        if problem := next(_find_operation_problems(name, method, list(marks)), ""):
            raise _definition_error(method, problem)
        assert isinstance(mark, OperationMark)
        inputs = tuple(_list_required_parameters(method)[1:])
        settings = mark.weight, mark.read_only, mark.min_ok_ops, mark.timeout
        operations.append(PythonOperation(name, *settings, inputs, mark.strict, mark.retry_for))
    if all(operation.inputs for operation in operations):
        problem = "every operation takes another operation as a parameter, so none can run first"
        raise _definition_error(user_class, problem)
    return tuple(operations)


def _find_operation_problems(name: str, method: Any, operations: list[str]) -> Iterator[str]:
    if not isinstance(_get_mark(method), OperationMark):
        yield f"the property {name} must be a function outside the class"
    if name in {*vars(User), *User.__annotations__}:
        yield f"weaklink.User uses the name {name!r}, so it cannot be an operation"
    if not re.fullmatch(r"[a-z]\w*", name):
        yield f"the name of the operation {name} must start with a lowercase letter"
    if not (parameters := _list_required_parameters(method)):
        yield f"{name} must take `self`"
    for parameter in parameters[1:]:
        if parameter not in operations:
            hint = suggest_spelling(parameter, operations)
            yield f"the parameter {parameter!r} of {name} must name an operation: {hint}"


def describe_module_properties(module: ModuleType, module_name: str) -> list[PythonProperty]:
    """Return the properties that a module defines or imports.

    Raises:
        OptionError: If one is invalid, or a function outside a class is marked as an operation.
    """
    names = {value: name for name, value in vars(module).items() if _get_mark(value)}
    return [
        describe_property(function, f"{module_name}:{name}") for function, name in names.items()
    ]


def load_property_function(reference: str, python_path: str) -> Callable[..., Any]:
    """Return the function that "module:function" names. Raise OptionError if there is none."""
    module_name, _, name = reference.partition(":")
    module = import_user_module(module_name, python_path)
    function: Callable[..., Any] | None = getattr(module, name, None)
    if function is None:
        raise _definition_error(module, f"there is no function {name!r}")
    return function


def describe_property(function: Any, reference: str) -> PythonProperty:
    """Return the property that a decorated function defines. Raise OptionError if it is invalid."""
    mark = _get_mark(function)
    name = reference.partition(":")[2]
    if isinstance(mark, OperationMark):
        raise _definition_error(function, f"the operation {name} must be a method of a User class")
    if mark is None:
        problem = (
            f"{name} needs the decorator @weaklink.always or @weaklink.eventually; to check a "
            "whole history instead, add a checker to `checkers`"
        )
        raise _definition_error(function, problem)
    if len(_list_required_parameters(function)) != 1:
        raise _definition_error(function, f"{name} must take one parameter, `run`")
    return PythonProperty(
        mark.name or name,
        reference,
        mark.kind,
        within=DEFAULT_WITHIN if mark.within is None else mark.within,
        every=mark.every,
        settle=LIVE_SETTLE if mark.settle is None else mark.settle,
        sets_within=mark.within is not None,
        sets_settle=mark.settle is not None,
    )


def _get_mark(value: object) -> OperationMark | PropertyMark | None:
    """Return what a decorator attached to a function. Other objects may have lazy attributes."""
    return getattr(value, MARK_ATTRIBUTE, None) if type(value) is type(_get_mark) else None


def _list_required_parameters(function: Callable[..., Any]) -> list[str]:
    return [
        name
        for name, parameter in inspect.signature(function).parameters.items()
        if parameter.default is parameter.empty
        and parameter.kind not in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
    ]


def _definition_error(definition: Any, problem: str) -> OptionError:
    """Return an error that starts with the file and line of a function, class or module."""
    try:
        location = os.path.relpath(inspect.getfile(inspect.unwrap(definition)))
        if line := inspect.getsourcelines(definition)[1]:
            location += f":{line}"
    except (OSError, TypeError):
        return OptionError((), problem, OptionCode.PLUGIN_FAILED)
    return OptionError((), f"{location}: {problem}", OptionCode.PLUGIN_FAILED)
