"""The options of `mariadb`, `galera` and `mysql`."""

from __future__ import annotations

from weaklink.systems.databases.sql.options import SqlOptions


class MariaDbOptions(SqlOptions):
    """Options of `mariadb`, `galera` and `mysql`."""
