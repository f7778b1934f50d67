"""Explanations: the few operations that contradict one another, and one sentence."""
