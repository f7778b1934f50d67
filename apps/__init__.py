"""Application testing and the process simulator, built on the harness. See README.md."""
