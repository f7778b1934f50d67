"""Check that the extras for testing applications are installed."""

from __future__ import annotations

from weaklink.harness.base.install_hints import require_libraries

# The extra `apps` in pyproject.toml. Each package has the same name as its module. All are
# required together, because only a run shows which protocols and databases an application uses.
APPS_PACKAGES = (
    "aiosmtpd",
    "asyncmy",
    "asyncpg",
    "cryptography",
    "hpack",
    "pamqp",
    "psutil",
    "pymongo",
    "trustme",
)


def require_apps_extra(needed_by: str) -> None:
    """Raise InfrastructureError, with `needed_by` as its subject, unless `apps` is installed."""
    require_libraries(needed_by, {name: name for name in APPS_PACKAGES}, extra="apps")


def require_compose_extra() -> None:
    """Raise InfrastructureError unless the extra `compose`, which includes `apps`, is installed."""
    packages = {name: name for name in ("docker", *APPS_PACKAGES)}
    require_libraries("a Compose project", packages, extra="compose")
