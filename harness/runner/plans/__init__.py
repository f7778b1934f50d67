"""Find, load, describe and generate plans for the commands."""
