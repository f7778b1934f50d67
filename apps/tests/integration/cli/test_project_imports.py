"""No process of a simulation imports its own modules from the working directory."""

from __future__ import annotations

from pathlib import Path

from tests.integration.cli.test_project_imports import CLI, WEB_PLAN, project as project, run_python

USERS = """
import weaklink

class Visitor(weaklink.User):
    @weaklink.operation
    def visit(self):
        import helper

        assert helper.VERDICT == "valid"
"""
WORKLOAD = """
workload: queue:Visitor
checkers: [availability]
time_limit: 2s
"""


def test_simulation_with_the_project_on_the_python_path() -> None:
    Path("queue.py").write_text(USERS)
    Path("web.yaml").write_text(WEB_PLAN + WORKLOAD)
    run_python("-c", CLI, "run", "web.yaml", "--driver", "sim", PYTHONPATH=".")
