"""Checkers for a whole run: statistics, availability, convergence, faults and lost writes.

docs/verdicts.md lists what may be excused. Add each new excuse there, and test it from both sides:
with the correct behavior that needs it, and with a defect on another node or at another time.
tests/integration/verdicts/matrix/ combines broken systems, and correct ones that look suspicious,
with several kinds of fault and client. No broken system may pass, and no correct one may fail.
"""
