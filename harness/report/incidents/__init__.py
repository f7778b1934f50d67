"""Explain the failures that have no proof: crashes, outages, differing replicas, and log lines.

An `Incident` says which nodes went wrong and when, and has a few tables of evidence.
`plots/incident.py` draws it. `selection` chooses the module that describes a check's result. Each
states only what the run recorded, and never guesses at a cause.
"""
