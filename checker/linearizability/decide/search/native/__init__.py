"""Search algorithms that run as compiled kernels."""
