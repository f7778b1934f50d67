"""Drivers, which execute a test: in simulation or with real processes.

`sim` and `live` share nemesis/runtime/, and pass the suite in tests/support/conformance/. They
give these guarantees:

- `Persist` is a barrier: no later effect happens before the record is durable. A simulated crash
  can fall between any two effects, and unsynced data is then lost, torn or kept.
- Timers belong to one incarnation of a node. None fires after a kill.
- Links are directed. Network faults carry a tag, so that overlapping faults heal independently.
- Faults run concurrently, but each entry of a plan's `nemesis` has at most one pending operation.
- A fault hits its nodes together. The live driver freezes all of them before it kills any.
- Every fault records evidence that it happened. A fault without effect makes the run unknown.
- An exception from a client is the outcome of an operation. It never ends the run.
"""
