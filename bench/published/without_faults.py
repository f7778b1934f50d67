"""Compare 20 executions of a scenario without faults. Usage: without_faults.py PLAN [RESULTS].

As in a sweep, one cluster learns the references and another is compared with them. Each case
executes the whole scenario twice: up to its last request, which gets no fault, and as a probe.
"""

import json
import sys

import msgspec

import weaklink
from weaklink.harness.contracts.scenarios import CaseSpec, LateEffectsRecord, SessionSpec
from weaklink.harness.scenario.timing import SHARED_WINDOWS
from weaklink.harness.store.run_result import RunResult
from weaklink.harness.sweep.model import ScenarioModel

CASE_COUNT = 10


def run_session(plan: str, spec: SessionSpec, results: str) -> RunResult:
    session = f"sweep_session={json.dumps(msgspec.json.encode(spec).decode())}"
    return weaklink.run(plan, session, "record_steps=true", "time_limit=10m", results_dir=results)


def main(plan: str, results: str = "results") -> int:
    model = ScenarioModel([run_session(plan, SessionSpec(), results)])
    model.require_working_command()
    *_, last = model.profiles
    spec = SessionSpec(
        model.scripts,
        (*model.profiles.values(),),
        model.window,
        (*model.idle_keys,),
        tuple(CaseSpec(str(index), f"case {index}", last, ()) for index in range(CASE_COUNT)),
        effect_timeout=SHARED_WINDOWS * model.window,
    )
    run = run_session(plan, spec, results)
    late = [it for it in run.scenario_records if isinstance(it, LateEffectsRecord)]
    tables = sorted({change.key.table for it in late for change in it.effects})
    verdict = run.summary if run.exit_code else f"no difference in {2 * CASE_COUNT} executions"
    print(f"{plan}: {verdict}; late effects: {', '.join(tables) or 'none'}")
    return run.exit_code or int(bool(late))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
