"""Plots of histories and anomalies.

Importing Matplotlib costs as much as a short run, so a run imports it only for anomalies. `svg`
writes the charts of the timeline, the latency and the rate directly.
"""
