"""Generate the reference of the Python API, as directives that Sphinx's autodoc expands."""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Iterator
from enum import Enum
from importlib import import_module
from typing import Any

import weaklink

# Section title -> prefixes of the modules that define its names. The first match applies.
SECTIONS = {
    "Running plans": ("harness.api", "harness.interactive", "harness.run"),
    "Searches": ("harness.search",),
    "Histories": ("harness.history", "harness.results"),
    "Models": ("checker.models",),
    "Checkers": ("checker", "checker.interface", "checker.proof.findings"),
    "Adapters for external systems": (
        "harness.interfaces.external_",
        "harness.interfaces.node_address",
    ),
    "Faults": ("nemesis",),
    "Systems, clients and workloads": ("harness.interfaces", "harness.clients"),
    "Options, durations and errors": ("harness",),
    "Testing applications": ("apps",),
}
_RETURNED_TYPES_NOTE = (
    "The functions and methods above return these types. `weaklink` does not export them."
)


def format_api_reference() -> str:
    """Return MyST Markdown with a directive for each exported name and each returned type."""
    sections: dict[str, list[str]] = {title: [] for title in SECTIONS}
    for name, import_path in weaklink._load_public_names().import_paths.items():
        module = import_path.removeprefix("weaklink.").partition(":")[0]
        title = next(title for title, prefixes in SECTIONS.items() if module.startswith(prefixes))
        sections[title].append(_format_directive(f"weaklink.{module}", name))
    sections["Returned types"] = [_RETURNED_TYPES_NOTE] + [
        _format_directive(cls.__module__, cls.__name__) for cls in find_returned_types()
    ]
    return "\n\n".join(
        block for title, blocks in sections.items() if blocks for block in (f"### {title}", *blocks)
    )


def adapt_docstring(text: str) -> str:
    """Rewrite the two parts of a Google-style docstring that Sphinx would misread.

    An `Example:` section is code. The indented continuation lines of a `Returns:` or `Yields:`
    section would become a definition list.
    """

    def unindent(section: re.Match[str]) -> str:
        return section[0].replace("\n        ", "\n    ")

    text = re.sub(r"^Example:\n", "Example:\n\n.. code-block:: python\n\n", text, flags=re.M)
    return re.sub(r"^(Returns|Yields):(\n    .*)+", unindent, text, flags=re.M)


def find_returned_types() -> list[type]:
    """Return the unexported classes that the public API returns, or whose fields it inherits."""
    exported = [getattr(weaklink, name) for name in weaklink.__all__]
    pending = list(exported)
    found = []
    while pending:
        value = pending.pop()
        bases = getattr(value, "__bases__", ())
        classes = [base for base in bases if getattr(base, "__struct_fields__", ())]
        for function in find_public_functions(value).values():
            classes += _find_classes_in_return_type(function)
        for cls in classes:
            if cls not in exported and cls not in found:
                found.append(cls)
                pending.append(cls)
    return sorted(found, key=lambda cls: cls.__name__)


def find_public_functions(value: Any) -> dict[str, Any]:
    """Return a function itself, or the public methods and properties that a class defines."""
    if not inspect.isclass(value):
        return {value.__name__: value} if inspect.isfunction(value) else {}
    functions = {}
    for name, member in vars(value).items():
        for wrapped in ("fget", "func", "__func__"):  # property, cached_property, classmethod
            member = getattr(member, wrapped, member)
        if inspect.isfunction(member) and not name.startswith("_"):
            functions[name] = member
    return functions


def _find_classes_in_return_type(function: Any) -> Iterator[type]:
    # `typing.get_type_hints` would fail on names that are imported only for type checking.
    namespace = vars(sys.modules[function.__module__])
    for name in re.findall(r"\b[A-Z]\w+", str(function.__annotations__.get("return"))):
        value = namespace.get(name)
        if inspect.isclass(value) and value.__module__.startswith("weaklink."):
            yield value


def _format_directive(module: str, name: str) -> str:
    value = getattr(import_module(module), name)
    if inspect.isclass(value):
        kind = "class"
        options = ["members"]
        options += ["show-inheritance"] if value.__bases__ != (object,) else []
        options += ["undoc-members"] if issubclass(value, Enum) else []
    elif inspect.isfunction(value):
        kind = "function"
        options = []
    else:
        kind = "data"
        options = [] if isinstance(value, int) else ["no-value"]
    lines = [f".. auto{kind}:: {module}.{name}", *(f"   :{option}:" for option in options)]
    return "\n".join(["```{eval-rst}", *lines, "```"])
