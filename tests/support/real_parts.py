"""The parts of the `real` suite, which `make real PART=NAME` and the workflow `real` run.

Each part must take well under an hour on two cores. The tests of containers share one worker, and
so do those of SSH hosts, so their parts have fewer tests.
"""

from __future__ import annotations

# The prefixes of each part's paths, below tests/. The longest matching prefix applies.
PARTS = {
    "containers-compose": ("integration/containers/test_compose_",),
    "containers-engines": (
        "integration/containers/test_any_engine.py",
        "integration/containers/test_private_engines.py",
        "conformance/",
    ),
    "containers-faults": ("integration/containers/test_container_",),
    "containers-observed": ("integration/containers/test_observed_projects.py",),
    "containers-other": ("integration/containers/",),
    "databases": (
        "integration/live/test_database_clock_disk_faults.py",
        "integration/live/test_maintenance_faults.py",
        "integration/live/test_real_databases.py",
        "integration/live/test_stock_databases.py",
    ),
    "docs": ("test_docs.py",),
    "installation": ("integration/cli/", "integration/release/"),
    "live": ("integration/live/",),
    "plans": ("integration/plans/", "integration/papers/"),
    "process-sim": ("integration/process_sim/",),
    "programs": (
        "integration/live/test_external_programs.py",
        "integration/live/test_maelstrom.py",
        "integration/live/test_third_party_apps.py",
    ),
    "properties": ("integration/properties/",),
    "renaming": ("integration/verdicts/test_renaming.py",),
    "ssh": ("integration/live/test_ssh_", "integration/live/test_doctor_hosts.py"),
    "sweep": ("integration/sweep/",),
    "sweep-examples": (
        "integration/sweep/test_replay.py",
        "integration/sweep/test_tutorial.py",
        "integration/sweep/test_wordpress.py",
    ),
    "verdict-matrix": ("integration/verdicts/matrix/",),
    "verdicts": ("integration/verdicts/",),
    "zookeeper-protocol": ("integration/zookeeper_protocol/",),
    "other": ("",),
}


def find_part(node_id: str) -> str:
    """Return the part that runs a test, if the test is in the `real` suite."""
    path = node_id.removeprefix("tests/")
    part_by_prefix = {prefix: part for part, prefixes in PARTS.items() for prefix in prefixes}
    return part_by_prefix[max(filter(path.startswith, part_by_prefix), key=len)]
