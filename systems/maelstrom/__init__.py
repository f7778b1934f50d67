"""Support for running programs that were written for Maelstrom."""
