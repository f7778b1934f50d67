"""The interfaces that systems, workloads, drivers and checkers implement."""
