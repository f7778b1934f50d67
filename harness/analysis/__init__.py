"""Facts derived from a history: fault intervals, outages and state coverage."""
