"""HTML pages for runs, anomalies and the results directory."""
