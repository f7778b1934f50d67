"""Generate a starter plan from an OpenAPI document or a command, for `weaklink init`."""
