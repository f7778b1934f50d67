"""The benchmark of every command, the Python API and each workload, at two sizes."""
