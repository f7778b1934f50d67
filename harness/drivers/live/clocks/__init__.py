"""The clocks of live nodes, and the faults that can be injected into them.

A clock fault is a write to a file that the node has mapped. An external program reads it through a
preloaded library, or through its vDSO, which `vdso_clock` redirects before the program's first
instruction.
"""
