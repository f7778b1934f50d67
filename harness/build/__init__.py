"""Validate a plan, and construct the components that it names.

Constructing the components from their options is the validation. A `ResolvedPlan` has the system
and the workload, and `PlanBuilder` adds the rest. The result is a `BuiltPlan`, which serves one
run. The fuzzer validates many variants of a plan, and resolves only those that change the system or
the workload.

Each problem is an `OptionError` with a path, which the parser maps to the line and the spelling
that the user wrote. All problems are reported together. A valid plan may still get warnings about
values that are easily misread; see `ambiguities`.

The baseline, the workload and the service check depend on each other's results, so
`GeneratorBuilder` writes them as a coroutine (harness/generator/script.py). It records in the
history where each stage begins, and at the end a `ServiceReport`, from which
checker/run/recovery.py derives the verdict.

With episodes, `EpisodeStage` pauses the workload after each visit, runs the service check, compares
the replicas, and has the history so far checked (`online_checks`), which is also how `stop_on`
works. Before the first fault on a user's program, `calibration` fits the load to it.
"""
