"""What the declarations of the SQL databases share."""

from __future__ import annotations

from typing import Any

from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues
from weaklink.systems.databases.sql.options import SqlOptions

ONLY_PRIMARY = "Without failover, nothing restores the data of the primary."


def list_client_settings(options: SqlOptions) -> dict[str, SafeValues]:
    """Return the safe settings of the built-in statements, unless `client` replaces them."""
    if options.client:
        return {}
    return {"statement_pause": ("1ms", "5ms")}


def promise_isolation(isolation: str, level: str, source: str, **options: Any) -> Guarantee:
    """Return the guarantee that the server's `isolation` provides the checker's `level`."""
    return Guarantee(
        name=isolation.replace(" ", "-"),
        workload="append",
        workload_options={"level": level},
        system_options={"isolation": isolation, **options},
        source=source,
    )
