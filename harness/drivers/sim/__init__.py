"""Deterministic simulation of systems that are written as state machines.

All nodes run from one event queue in one process. The work budget counts events, so it is
deterministic too: at `max_events` the driver records an observation, on which the generator ends
the main phase.

A system's `LivenessRule` says which nodes must be served given the current faults. It reads the
nodes' states, so `liveness` applies it here, and not a checker. That monitor only observes: it
changes no history, and a violation does not end the run.
"""
