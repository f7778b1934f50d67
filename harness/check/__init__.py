"""Check the history of a run, of a saved run or of another tool.

A `StagedChecker` yields its verdict first, and then results with more detail. The caller prints the
verdict, and continues for as long as it needs details and the limits allow. A crash or a limit
makes a check unknown before its verdict, and only omits details after it.

Time limits count CPU time. Searches poll their budget so that they can report their progress, but
one function enforces the limits: `run_within_limits` interrupts any code from a timer signal. A
signal cannot interrupt a C function, so `weaklink check` works in a child process, which it can
kill (`limited_process`).
"""
