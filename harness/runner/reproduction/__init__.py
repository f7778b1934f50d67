"""Record a failed run, replay it, and format the command that reproduces it.

A simulated run with a violation is repeated in a simulator that tracks each message, to save the
recording that its page draws. A run without a violation is recorded only on request, around one
operation. `weaklink report` then simulates the saved plan again, and keeps the recording only if
the history is the same. A saved plan is untrusted, so `is_safe_to_simulate` admits only bundled
components.
"""
