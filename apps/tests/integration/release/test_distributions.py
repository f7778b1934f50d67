"""An installation without a C compiler can simulate a database."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.integration.release.test_distributions import (
    CleanEnvironment,
    sdist as sdist,
    wheel as wheel,
)

pytestmark = [pytest.mark.real, pytest.mark.live, pytest.mark.timeout(1800)]
POSTGRES_PLAN = """
system:
  services:
    db: {postgres: {setup: create table orders (id int primary key)}}
workload:
  operations:
    order: {sql: "insert into orders values ({unique})"}
properties:
  - name: no order is lost
    eventually: {sql: select id from orders, expect: {contains_each: "{order.unique}"}}
time_limit: 2s
rate: 20
driver: sim
"""


@pytest.mark.needs("system: postgres")
@pytest.mark.parametrize("distribution", ["wheel", "sdist"])  # The sdist downloads a compiler.
def test_installation_simulates_postgres(
    distribution: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    clean = CleanEnvironment(tmp_path)
    clean.install(f"{request.getfixturevalue(distribution)}[apps,postgres]", WEAKLINK_NATIVE="must")
    features = json.loads(clean.weaklink("doctor", "--json").stdout)["features"]
    available = {feature["name"] for feature in features if feature["available"]}
    assert "simulated C code and databases" in available
    (clean.directory / "orders.yaml").write_text(POSTGRES_PLAN)
    assert "process-sim" in clean.weaklink("run", "orders.yaml").stdout
