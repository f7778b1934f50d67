"""`weaklink known`: what is known to go wrong in real databases, and seen here in one command."""

from __future__ import annotations

import os
import shlex
import subprocess
from collections.abc import Mapping, Sequence

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError, nearest
from weaklink.harness.base.log import log_command
from weaklink.harness.cli.commands import run
from weaklink.harness.cli.terminal import say
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.drivers.live.hosts.probe import probe
from weaklink.harness.history.formatting import clean
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import host_capabilities, plan_loader
from weaklink.harness.runner.repro_command import program

FOLDER = "databases"
POWER = "power cuts of databases"
NETWORKS = "networks of programs and databases"
ETCD = "upgrades and backups of etcd"
OF_FAULTS = {
    "partition": NETWORKS,
    "packet": NETWORKS,
    "lose-unsynced": POWER,
    "torn-write": POWER,
    "slow-disk": "disks of databases",
    "fill-disk": "disks of databases",
    "bump-clock": "clocks of databases",
    "strobe-clock": "clocks of databases",
    "upgrade": ETCD,
    "restore": ETCD,
}


def known(name: str, flags: plan_loader.Flags) -> int:
    """List the findings and whether this machine can run them; or run one, by its name or by that
    of its database, after installing what it lacks. The exit code."""
    plans = {
        path.stem: path
        for root in plan_loader.roots()
        for path in plan_loader.in_folder(root / FOLDER)
    }
    read = {
        stem: plan_loader.load_all([str(path)], plan_loader.Flags())[0]
        for stem, path in plans.items()
    }
    if not name:
        _list(read)
        return 0
    fitting = [stem for stem, plan in read.items() if name in (stem, plan.system.name)]
    if not fitting:
        systems = {plan.system.name for plan in read.values()}
        raise UserError(f"nothing is known of {name!r}: {nearest(name, {*systems, *read})}")
    # What goes wrong comes before the settings that prevent it.
    chosen = min(fitting, key=lambda stem: Verdict.INVALID not in read[stem].expect.values())
    rows = _required_rows(read[chosen], _able())
    for command in dict.fromkeys(command for row in rows for command in row.install_commands):
        _install(command)
    if left := _missing(read[chosen], _able()):
        raise InfrastructureError(
            f"{chosen} takes more than this machine has: {'; '.join(left)}",
            code=ErrorCode.DEPENDENCY_MISSING,
        )
    say(f"{clean(read[chosen].title)}\n{clean(read[chosen].description).strip()}\n")
    code = run.run([str(plans[chosen])], flags, json=False, report=None)
    others = [stem for stem in fitting if stem != chosen]
    if others:
        say(f"more of {read[chosen].system.name}: {', '.join(others)}")
    return code


def _list(plans: Mapping[str, Plan]) -> None:
    able, wide = _able(), max(map(len, plans))
    for stem, plan in plans.items():
        cures = _missing(plan, able)
        say(f"{'no ' if cures else 'yes'}  {stem:<{wide}}  {clean(plan.title)}")
        for cure in cures:
            say(f"{'':{wide + 7}}takes: {cure}")
    say(f"`{program()} known NAME` runs one, and installs what it takes; yes: all is here")


def _able() -> Mapping[str, host_capabilities.Row]:
    return {row.what: row for row in host_capabilities.rows(probe())}


def _missing(plan: Plan, able: Mapping[str, host_capabilities.Row]) -> Sequence[str]:
    """How to get what this plan needs and this machine lacks."""
    return list(dict.fromkeys(cure for row in _required_rows(plan, able) for cure in row.cures))


def _required_rows(
    plan: Plan, able: Mapping[str, host_capabilities.Row]
) -> list[host_capabilities.Row]:
    needs = [f"system: {plan.system.name}"]
    needs += [f"hosts: {plan.hosts}"] if plan.hosts == "namespaces" else []
    needs += [OF_FAULTS.get(fault.name, "") for fault in plan.nemesis]
    return [able[need] for need in dict.fromkeys(needs) if need in able]


def _install(cure: str) -> None:
    """Announce and run an install command. System packages are only installed as root."""
    command = shlex.split(cure)
    if command[0] == "apt-get":
        if os.geteuid():
            return
        command[1:2] = ["install", "-y", "-qq", "--no-install-recommends"]
    say(f"installing: {shlex.join(command)}")
    log_command("local", command)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        last = (done.stderr or done.stdout).strip().splitlines()[-1:]
        raise InfrastructureError(
            f"{cure} failed: {' '.join(last)}",
            code=ErrorCode.INSTALL_FAILED,
            exit_status=done.returncode,
        )
