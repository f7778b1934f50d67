"""Execute a scenario in a running cluster, inject faults into it, and observe its effects."""
