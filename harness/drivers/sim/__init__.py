"""Deterministic simulation of systems that are written as state machines.

All nodes run from one event queue in one process. The work budget counts events, so it is
deterministic too: at `max_events` the driver records an observation, on which the generator ends
the main phase.

A system's `LivenessRule` says which nodes must be served given the current faults. It reads the
nodes' states, so `liveness` applies it here, and not a checker. That monitor only observes: it
changes no history, and a violation does not end the run.

A system's invariant checker may give each node a `StepMonitor`, which sees the input and the
effects of every step. The bundled systems check the rules of their papers with these; start with
systems/raft/invariants/monitor.py. A violation cites its earlier steps by describing them
(harness/base/cited_steps.py), and the replay of the failed run finds them for its picture.
"""
