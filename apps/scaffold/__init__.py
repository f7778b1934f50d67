"""Generate a starter plan from a Compose file, an OpenAPI document or a command."""
