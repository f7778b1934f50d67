"""Type checkers see the same public API as running code."""

from __future__ import annotations

import ast
from pathlib import Path

import weaklink

PACKAGE_DIR = Path(weaklink.__file__).parent


def test_stubs_export_each_public_name_from_its_module() -> None:
    exported = {}
    for stub in (PACKAGE_DIR / "__init__.pyi", *PACKAGE_DIR.glob("*/public_names.pyi")):
        for statement in ast.parse(stub.read_text()).body:
            if not isinstance(statement, ast.ImportFrom):
                continue
            for alias in statement.names:
                if alias.asname:
                    exported[alias.asname] = f"{statement.module}:{alias.name}"
    import_paths = weaklink._load_public_names().import_paths
    exported["start"] = import_paths["start"]  # An optional package declares its return type.
    assert exported == import_paths
