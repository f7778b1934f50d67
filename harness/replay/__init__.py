"""Repeat a saved run: `weaklink replay` and `weaklink pack`.

`saved_run` prepares to run a saved plan again, and compares the two runs. A run of the driver `vm`
is instead repeated from its recorded inputs (`guest_replay`), and can be stopped at a chosen time
(`guest_stop`). `packing` puts those inputs into a `bundle`, which replays on another machine.
"""
