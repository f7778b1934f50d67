"""The live cluster of state machines, and the process that runs one of them."""
