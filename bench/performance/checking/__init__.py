"""The cases, measurement and output of the checker benchmark."""
