"""Readers and writers for history formats: JSON Lines, EDN, Jepsen logs, CSV and others.

A large history is stored as columns of integers, from which its ops are reconstructed on demand.
The readers of JSON, EDN and tables all feed one encoder. Their shortcuts pass an irregular entry or
cell to a reference parser, which also reports the errors. JSON and EDN without Jepsen's field names
become tables, like CSV, so there is one field mapping.
"""
