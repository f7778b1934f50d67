"""The interfaces that systems, workloads, nemeses, drivers and checkers implement."""
