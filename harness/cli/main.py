"""The entry point of the `weaklink` command.

Some commands restart the interpreter, which repeats every import that came before. This module
therefore imports as little as possible until that decision is made.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence

from weaklink.harness.base import hash_seed
from weaklink.harness.base.interpreter import tune_interpreter

# Any other command may simulate the user's code, which requires a fixed hash seed.
NON_SIMULATING_COMMANDS = frozenset(
    {
        "accept",
        "check",
        "doctor",
        "export",
        "github",
        "list",
        "maelstrom",
        "merge",
        "report",
        "schema",
        "shell",
        "validate",
    }
)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the `weaklink` command and return its exit code.

    `arguments` defaults to sys.argv. Only in that case does the command own the process, and may
    restart or reconfigure the interpreter.
    """
    if arguments is None:
        name = next((word for word in sys.argv[1:] if not word.startswith("-")), "")
        if name and name not in NON_SIMULATING_COMMANDS:
            hash_seed.reexec_with_fixed_hash_seed()
        tune_interpreter()
    from weaklink.harness.cli.app import app
    from weaklink.harness.cli.invocation import run_app

    return run_app(app, "weaklink", arguments)


if __name__ == "__main__":
    raise SystemExit(main())
