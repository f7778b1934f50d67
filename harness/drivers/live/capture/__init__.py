"""Capture the steps and messages of live state machines, and turn them into a recording.

A live run cannot be repeated, so its nodes and clients append every input and every sent message to
memory-mapped files in a scratch directory. Each frame carries its send time, by which the
receiver's file identifies the message. If a check finds a violation, or with `--record`, the run
decodes a part of the events and saves them.

States are not captured. The controller passes a node's inputs to a new state machine, and uses its
states if it sends the same messages.
"""
