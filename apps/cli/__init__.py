"""The commands that only applications need."""
