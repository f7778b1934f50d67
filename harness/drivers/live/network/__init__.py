"""The network of a live run, and the faults that can be injected into it."""
