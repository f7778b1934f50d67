"""Whole runs of a shop with a login: their verdicts, and that they reveal no credential."""

from __future__ import annotations

import gzip
import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

from weaklink.harness.cli.main import main

PASSWORD = "my Leaked&password"
MARKER = "Leaked"  # Part of the password, and of every credential that the shop issues.
BEARER = {"Authorization": "Bearer {login.ticket}"}
LOGIN = [
    {"get": "/login", "capture": {"csrf": "cookies.csrf"}},
    {
        "post": "/login",
        "form": {"password": "${PASSWORD}", "csrf": "{csrf}"},
        "capture": {"ticket": "ticket"},
    },
]
ORDER = {
    "post": "/orders",
    "form": {"id": "order-{unique}"},
    "headers": BEARER,
    "ok_on": 302,
    "capture": {"receipt": "receipt_token"},
}
RECEIPTS = {
    "get": "/orders",
    "headers": BEARER,
    "value_path": "[*].receipt",
    "expect": {"contains_each": "{order.receipt}"},
}
each_driver = pytest.mark.parametrize("driver", ["sim", "live"])


class ShopRun(NamedTuple):
    exit_code: int
    output: str
    files: dict[str, bytes]  # By path, below the results directory.

    def read(self, name: str) -> str:
        return next(data for path, data in self.files.items() if path.endswith(name)).decode()


RunShop = Callable[..., ShopRun]


@pytest.fixture
def run_shop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> RunShop:
    """Return a function that runs the shop, and fails the test if a credential is revealed."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PASSWORD", PASSWORD)
    shop = [sys.executable, str(Path(__file__).with_name("session_shop.py")), "{client}", "{data}"]

    def run(
        driver: str, *flags: str, behavior: str = "correct", password: str = "${PASSWORD}"
    ) -> ShopRun:
        api = {"command": [*shop, behavior], "environment": {"PASSWORD": password}}
        plan: dict[str, Any] = {
            "system": {"services": {"api": api}},
            "workload": {"login": LOGIN, "operations": {"order": ORDER}},
            "properties": [{"name": "receipts are kept", "always": RECEIPTS | {"within": "1s"}}],
            "driver": driver,
            "seed": 1,
            "concurrency": 1,
            "time_limit": "2s",
        }
        Path("shop.yaml").write_text(yaml.safe_dump(plan))
        exit_code = main(["-v", "run", "shop.yaml", "--results-dir", "results", *flags])
        output = "".join(capfd.readouterr())
        files = {
            str(path): gzip.decompress(data) if path.suffix == ".gz" else data
            for path in Path("results").rglob("*")
            if path.is_file() and (data := path.read_bytes())
        }
        assert MARKER not in output
        assert [path for path, data in files.items() if MARKER.encode() in data] == []
        return ShopRun(exit_code, output, files)

    return run


@each_driver
@pytest.mark.usefixtures("default_plots")
def test_correct_shop_passes_although_its_sessions_expire(run_shop: RunShop, driver: str) -> None:
    run = run_shop(driver)
    assert run.exit_code == 0, run.output
    events = map(json.loads, run.read("history.jsonl").splitlines())
    outcomes = [
        event["type"] for event in events if event["f"] == "order" and event["type"] != "invoke"
    ]
    assert {"ok", "info"} <= set(outcomes)
    assert "ok" in outcomes[outcomes.index("info") :]
    assert any(b"issued <secret-" in data for data in run.files.values())
    assert main(["check", "latest"]) == 0


@pytest.mark.parametrize("driver", ["sim", pytest.param("live", marks=pytest.mark.real)])
@pytest.mark.usefixtures("default_plots")
def test_lost_order_is_reported_by_its_pseudonym(run_shop: RunShop, driver: str) -> None:
    run = run_shop(driver, behavior="lossy")
    assert run.exit_code == 1, run.output
    assert "missing: \\<secret-" in run.read("failure.md")
    assert run.read("report.html")
    assert b"\0********" in run.read("sessions.db").encode()
    assert main(["check", "latest"]) == 1


@each_driver
def test_wrong_password_is_named_and_does_not_pass(run_shop: RunShop, driver: str) -> None:
    run = run_shop(driver, password="another")
    assert run.exit_code not in (0, 1), run.output
    assert "the login failed: status-401" in " ".join(run.output.split())


@each_driver
def test_smoke_run_shows_the_login_and_each_request(run_shop: RunShop, driver: str) -> None:
    run = run_shop(driver, "--smoke")
    assert run.exit_code == 0, run.output
    lines = [line.strip() for line in run.output.splitlines()]
    expected = ["operation order", "* login", "> GET /login", "> POST /login", "* logged in"]
    expected += ["> POST /orders", "> id=order-1", "< 302 Found", "> GET /orders", "= valid"]
    remaining = iter(lines)
    assert all(line in remaining for line in expected), run.output
    assert not any(path.endswith("history.jsonl") for path in run.files)


@each_driver
def test_smoke_run_explains_a_failed_login(run_shop: RunShop, driver: str) -> None:
    run = run_shop(driver, "--smoke", "--json", password="another")
    result = json.loads(next(line for line in run.output.splitlines() if line.startswith("{")))
    operation = result["steps"][0]
    assert (run.exit_code, operation["outcome"]) == (2, "fail")
    assert "the login failed: status-401" in operation["detail"]
    assert result["log_tails"]["api1"]
