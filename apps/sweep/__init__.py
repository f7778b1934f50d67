"""The sweep: record a scenario once, and try each fault from a checkpoint."""
