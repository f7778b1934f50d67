"""The results directory: saved runs, failure signatures and triage."""
