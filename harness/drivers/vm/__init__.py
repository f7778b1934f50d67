"""The driver `vm`: a live run inside a deterministic User-mode Linux guest.

    host                                      guest (one process tree of the host)
    ────                                      ─────
    guest_run.py                              init.py
      machine.py starts the kernel ───────▶     harness/run/guest_main.py
      inputs.py answers each file lookup ◀──      driver.py, which is the live driver
      the history and files arrive ◀────────        clients, nemesis and nodes
    checkers and reports

A run is a function of the kernel, the seed, and the files that the guest reads. The guest has no
other input, because its only connection to the host is one socket (protocol.py), and time passes
only when the kernel says so (kernel/README.md). recording.py saves these inputs with the run, so
that a replay can supply them again, or say which has changed.
"""
