"""The machine that Weaklink runs on.

`installer` installs the servers and libraries that a plan asks for, and is a low layer. `doctor`
determines what a host supports by trying the drivers, so it lies above them. `manual_copy` writes
the copy of the manual for `weaklink docs`.
"""
