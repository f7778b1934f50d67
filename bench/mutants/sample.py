"""Draw a random sample of the mutants that survive a run without faults."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from random import Random

import msgspec
from msgspec import Struct

from bench.mutants.operators import SourceEdit, apply_edit, list_edits
from bench.mutants.trial import TrialRequest
from weaklink.harness.base.hash_seed import FIXED_HASH_SEED_ENV

ROOT = Path(__file__).resolve().parents[2]
SAMPLE_FILE = Path(__file__).with_name("sample.jsonl")
FAULT_FREE_PLANS = {
    "raft": "raft-kv",
    "zookeeper": "zookeeper-guarantee",
    "craq": "craq-operations",
}
# These connect a system to the harness, and are not part of its protocol.
ADAPTER_MODULES = frozenset({"shell", "system"})
# The group of each system's survivors, in the order in which they are drawn.
GROUP_SEQUENCE = ("development", "held-out") * 10 + ("reserve",) * 20


class ProtocolMutant(Struct, frozen=True):
    """A bundled system with one edit to the file systems/`system`/`module`.py."""

    name: str
    group: str
    system: str
    module: str
    edit: SourceEdit

    def build_sources(self, checkout: Path) -> dict[str, str]:
        """Return the mutated source by module name. Raise KeyError if the edit is out of date."""
        package = checkout / "systems" / self.system
        path = package / f"{self.module}.py"
        if self.system == "raft" and not path.exists():
            path = package / "raft.py"  # An older checkout has the whole algorithm in this module.
        source = apply_edit(path.read_text(), self.edit)
        return {f"weaklink.systems.{self.system}.{path.stem}": source}


def load_sample() -> list[ProtocolMutant]:
    """Return the mutants that were drawn."""
    return msgspec.json.Decoder(ProtocolMutant).decode_lines(SAMPLE_FILE.read_bytes())


def run_trial(checkout: Path, request: TrialRequest) -> subprocess.CompletedProcess[bytes]:
    """Run `trial` in a new process, with the code and plans of `checkout`."""
    python = sys.executable if checkout == ROOT else checkout / ".venv/bin/python"
    return subprocess.run(
        [python, "-P", "bench/mutants/trial.py"],
        cwd=checkout,
        env=os.environ | FIXED_HASH_SEED_ENV,
        input=msgspec.json.encode(request),
        capture_output=True,
        check=False,
    )


def draw_sample(seed: int) -> Iterator[ProtocolMutant]:
    """Yield the same number of uniformly drawn survivors for each system."""
    for system in FAULT_FREE_PLANS:
        assert _survives(system, {}), f"{system} fails without a mutation"
        candidates = [
            ProtocolMutant("", "", system, path.stem, edit)
            for path in sorted((ROOT / "systems" / system).glob("*.py"))
            if path.stem not in ADAPTER_MODULES
            for edit in list_edits(path.read_text())
        ]
        Random(seed).shuffle(candidates)
        survivors = (
            mutant for mutant in candidates if _survives(mutant.system, mutant.build_sources(ROOT))
        )
        for index, mutant in enumerate(islice(survivors, len(GROUP_SEQUENCE))):
            name = f"{system}-{index:02}"
            group = GROUP_SEQUENCE[index]
            yield ProtocolMutant(name, group, system, mutant.module, mutant.edit)


def _survives(system: str, sources: dict[str, str]) -> bool:
    request = TrialRequest(system, sources=sources, fault_free_plan=FAULT_FREE_PLANS[system])
    process = run_trial(ROOT, request)
    return process.returncode == 0 and not process.stdout
