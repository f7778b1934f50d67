"""Recordings: the messages, steps and states of a run, which its page draws.

A driver reports `recorded_steps`. `focus` chooses the intervals and keys that explain the result,
`step_selection` the steps that led to a failure, and `builder` makes a `Recording` of them.
`rule_diagram` finds the steps that a violated rule cites, for its picture.
Programs that exchange JSON lines have only a `message_log`.

Nothing here needs a driver. The drivers capture the steps (`drivers/sim/tracer.py` and
`drivers/live/capture/`), and `harness/run/` decides when to record.
"""
