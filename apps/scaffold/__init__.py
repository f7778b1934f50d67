"""Generate a starter plan from a Compose file or a command."""
