"""Record a failed run, replay it, and format the command that reproduces it."""
