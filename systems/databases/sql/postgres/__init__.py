"""The adapters for PostgreSQL, alone and with Patroni."""
