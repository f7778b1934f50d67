"""General search algorithms that look for a linearization of a key's operations.

Two searches run in turn. The *frontier search* processes the responses in time order, and tracks
every state that is still possible. The *depth-first search* extends one order, and backtracks when
no operation fits.

If the object has few states, a compiled search (native/beam.py) uses a table of its transitions. It
counts the indeterminate operations of each kind, and lets one take effect only where a result needs
it. Queues, stacks and lists with repeated values use lazy_insert.py, which postpones each insertion
until an operation returns its value.
"""
