"""Checkers for a whole run: statistics, availability, convergence, faults and lost writes."""
