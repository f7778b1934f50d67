"""Plots of histories and anomalies."""
