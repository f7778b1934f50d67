"""The live driver, which runs each node as a process with real sockets, files and signals."""
