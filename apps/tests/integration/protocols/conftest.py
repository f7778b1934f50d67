"""Run the Node.js clients in `clients`. Install their packages there with `npm install`."""

import json
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

CLIENTS = Path(__file__).parent / "clients"


@pytest.fixture
def run_node() -> Callable[..., Any]:
    """Return a function that runs a script with arguments, and parses the JSON that it prints."""

    def run(script: str, *args: object) -> Any:
        if not shutil.which("node"):
            pytest.skip("needs Node.js")
        command = ["node", script, *map(str, args)]
        result = subprocess.run(
            command, cwd=CLIENTS, capture_output=True, text=True, timeout=120, check=False
        )
        if "MODULE_NOT_FOUND" in result.stderr and (CLIENTS / script).exists():
            pytest.skip("needs `npm install` in apps/tests/integration/protocols/clients")
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)

    return run
