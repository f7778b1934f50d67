"""Compare the faults of a plan with what its system has and tolerates."""
