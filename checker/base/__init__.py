"""Building blocks for checkers: resource limits, compiled kernels and violations."""
