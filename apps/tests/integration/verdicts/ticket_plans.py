"""Plans for ticket_server.py: each way to state a check, combined with each kind of fault."""

from __future__ import annotations

import json
import sys
from dataclasses import asdict, dataclass
from pathlib import Path
from string import Template
from tempfile import mkdtemp
from typing import Any, NamedTuple

import yaml

from weaklink.harness.build import build
from weaklink.harness.history.history import History
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan


@dataclass(frozen=True)
class Names:
    """The words that an application and its plan choose freely. `$name` refers to one."""

    buy: str = "buy"
    show: str = "show"
    path: str = "/tickets"
    location: str = "/thanks"
    list: str = "tickets"
    price: str = "price"
    wrapper: str = "ticket"
    remark: str = "remark"
    text: str = "ask at the desk"


@dataclass(frozen=True)
class Scenario:
    """A server, and the plan that tests it.

    Attributes:
        check: A key of CHECKS.
        fault: A key of FAULTS.
        defect: One of DEFECTS, or "" for a correct server.
        onset: The first ticket that the defect can affect. It then affects every third.
        style: One of STYLES.
    """

    check: str
    fault: str = "none"
    defect: str = ""
    onset: int = 0
    style: str = "plain"
    names: Names = Names()


class Check(NamedTuple):
    """A way to state that tickets are stored.

    Attributes:
        place: Where `text` goes: "property", "operation" or "request" in YAML, and "eventually",
            "always" or "method" in Python.
        reads_records: Whether it reads single tickets.
    """

    place: str
    text: str
    reads_records: bool = False


DEFECTS = ("drops writes", "stays down", "fails writes", "fails reads")
STYLES = ("plain", "remark", "remarks", "flag", "redirect", "soft 404")

_LIST = 'get: $path, value_path: "$list"'
_EACH = 'expect: {contains_each: "{$buy.id}"}'
_LOOKUP = 'get: "$path/{$buy.id}"'
_PRICE = 'value_path: "$price", expect: "{$buy.cost}"'
_PYTHON_LIST = 'run.http.get("$path").json()["$list"]'
_PYTHON_LOOKUPS = (
    'for purchase in run.acknowledged("$buy"): '
    'assert run.http.get(f"$path/{purchase.id}").json()["$price"] == purchase.cost'
)
_PYTHON_GET = 'self.http.get(f"$path/{$buy.id}")'
CHECKS = {
    "eventually contains": Check("property", f"eventually: {{{_LIST}, {_EACH}}}"),
    "always contains": Check("property", f"always: {{{_LIST}, {_EACH}}}"),
    "count": Check(
        "property", 'eventually: {get: $path, value_path: "length($list)", expect: "{$buy.count}"}'
    ),
    "lookup of a field": Check("property", f"eventually: {{{_LOOKUP}, {_PRICE}}}", True),
    "lookup not empty": Check("property", f"eventually: {{{_LOOKUP}, expect: not_empty}}", True),
    "stub calls": Check(
        "property", f'eventually: {{applied: POST /mails, value_path: "[*].json.ticket", {_EACH}}}'
    ),
    "expect": Check("operation", f"{{{_LOOKUP}, {_PRICE}}}", True),
    "expect in a list": Check(
        "request", '{get: "$path/{unique}", value_path: "$price", expect: {min: 1}}', True
    ),
    "ok_if in a list": Check("request", '{get: "$path/{unique}", ok_if: {path: "$price"}}', True),
    "assert": Check("method", f'assert {_PYTHON_GET}.json()["$price"] == $buy.cost', True),
    "assert with get": Check("method", f'assert {_PYTHON_GET}.json().get("$price")', True),
    "assert after raise_for_status": Check(
        "method", f'assert {_PYTHON_GET}.raise_for_status().json()["$price"] == $buy.cost', True
    ),
    "assert_exactly_once": Check(
        "eventually", f'run.assert_exactly_once("$buy.id", {_PYTHON_LIST})'
    ),
    "assert_at_least_once": Check("always", f'run.assert_at_least_once("$buy.id", {_PYTHON_LIST})'),
    "assert_count": Check("eventually", f'run.assert_count("$buy", len({_PYTHON_LIST}))'),
    "assert in eventually": Check("eventually", _PYTHON_LOOKUPS, True),
    "assert in always": Check("always", _PYTHON_LOOKUPS, True),
}

_ONCE = {"targets": "api", "at": "2s", "duration": "1s"}
_REPEATED = {"targets": "api", "interval": "1s"}
FAULTS: dict[str, dict[str, Any] | None] = {
    "none": None,
    "kill": {"fault": "kill", **_ONCE},
    "repeated kill": {"fault": "kill", **_REPEATED},
    "pause": {"fault": "pause", **_ONCE},
    "restart": {"fault": "restart", **_ONCE},
    "upgrade": {
        "fault": "upgrade",
        "targets": "api",
        "at": "2s",
        "to": {"environment": {"V": "2"}},
    },
    "partition": {"fault": "partition", "clients": True, **_ONCE},
    "packet": {"fault": "packet", "loss": 0.1, **_REPEATED},
    "status": {"fault": "http", "status": 503, "probability": 0.5, **_REPEATED},
    "reset": {"fault": "http", "effect": "reset", **_ONCE},
    "delay": {"fault": "http", "delay": "3s", **_ONCE},
    "lost response": {"fault": "http", "effect": "lose-reply", **_ONCE},
    "step": {
        "fault": "step",
        "sender": "clients",
        "receiver": "api",
        "request": "POST $path",
        "effect": "lose-reply",
    },
    "bump-clock": {"fault": "bump-clock", "delta": "5s", **_ONCE},
    "strobe-clock": {"fault": "strobe-clock", **_ONCE},
    "slow-disk": {"fault": "slow-disk", **_ONCE},
    "fill-disk": {"fault": "fill-disk", **_ONCE},
    "lose-unsynced": {"fault": "lose-unsynced", **_ONCE},
    "torn-write": {"fault": "torn-write", **_ONCE},
}

_USER = """
import weaklink

class Buyer(weaklink.User):
    @weaklink.operation
    def $buy(self):
        ticket = {"id": self.unique(), "cost": self.random.randint(101, 105)}
        self.record(**ticket)
        self.http.post("$path", json=ticket)
"""
_PYTHON_HEADERS = {
    "method": """
    @weaklink.operation(read_only=True)
    def $show(self, $buy):
        self.record(id=$buy.id)
        """,
    "eventually": '@weaklink.eventually(within="1s", settle="100ms")\ndef stored(run):\n    ',
    "always": '@weaklink.always(within="1s")\ndef stored(run):\n    ',
}


def run_scenario(scenario: Scenario, parent: Path, **keys: Any) -> tuple[RunResult, History]:
    """Simulate a scenario in a new directory under `parent`. `keys` are added to its plan."""
    directory = Path(mkdtemp(dir=parent))
    check = CHECKS[scenario.check]
    names = asdict(scenario.names)
    plan = {"system": _build_system(scenario), "driver": "sim", "concurrency": 2, **keys}
    if fault := FAULTS[scenario.fault]:
        plan["nemesis"] = fault
    if check.place in _PYTHON_HEADERS:
        code = Template(_USER + _PYTHON_HEADERS[check.place] + check.text).substitute(names)
        (directory / f"{directory.name}.py").write_text(code)
        plan["workload"] = {"name": f"{directory.name}:Buyer", "ok_on": 303}
    else:
        plan |= _build_yaml_workload(scenario)
    (directory / "plan.yaml").write_text(Template(json.dumps(plan)).substitute(names))
    histories: list[History] = []
    options = RunOptions(on_checked=lambda history, _: histories.append(history))
    run = run_plan(build.load_built_plan(directory / "plan.yaml"), options)
    assert run.error is None, (scenario, run.error)
    return run, histories[0]


def _build_system(scenario: Scenario) -> dict[str, Any]:
    server = str(Path(__file__).with_name("ticket_server.py"))
    arguments = ["{client}", "{data}", json.dumps(asdict(scenario), indent=0)]
    api = {"command": [sys.executable, server, *arguments]}
    if scenario.check != "stub calls":
        return {"services": {"api": api}}
    mail = {"stub": {"POST /mails": {"status": 202}}}
    return {"services": {"mail": mail, "api": {**api, "environment": {"MAIL_URL": "{mail}"}}}}


def _build_yaml_workload(scenario: Scenario) -> dict[str, Any]:
    check = CHECKS[scenario.check]
    stated = yaml.safe_load(check.text)
    buy: dict[str, Any] = {"post": "$path", "json": {"id": "{unique}", "cost": "{101..105}"}}
    if scenario.style == "redirect":
        buy["ok_on"] = [201, 303]
    if check.place == "operation":
        return {"workload": {"operations": {"$buy": buy, "$show": stated}}}
    if check.place == "request":
        return {"workload": {"operations": {"$buy": [buy, stated]}}, "checkers": ["availability"]}
    [(kind, query)] = stated.items()
    timing = {"within": "1s"} | ({"settle": "100ms"} if kind == "eventually" else {})
    return {
        "workload": {"operations": {"$buy": buy}},
        "properties": [{"name": "stored", kind: query | timing}],
    }
