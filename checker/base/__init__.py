"""Building blocks for checkers: resource limits, JIT compilation and violations."""
