"""Determine the packages that a run needs, install them, and report their exact versions."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from itertools import chain

from weaklink.harness.base.install_hints import require_libraries
from weaklink.harness.interfaces.external_settings import ClientLibrary, ClientSettings
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.harness.machine.installer.client_libraries import is_in_own_environment, use_libraries
from weaklink.harness.machine.installer.installation import Installation
from weaklink.harness.machine.installer.spec import InstalledPackage, PackageSource


class RunPackages:
    """The servers and client libraries of one run. Constructing this installs nothing.

    Args:
        systems: The plan's system, followed by those that its `upgrade` faults switch to.

    Attributes:
        pinned_libraries: The libraries that the clients need in a certain version, if any.
    """

    def __init__(self, systems: Iterable[System]) -> None:
        self._services = [
            service
            for system in systems
            if isinstance(system, ExternalSystem)
            for service in list_services(system)
        ]
        server_packages = {}
        client_packages = set[str]()
        self._missing_libraries = {}
        for service in self._services:
            settings = service.client_settings
            client_packages.update(settings.packages)
            if packages := service.node_settings.packages:
                server_packages[tuple(packages)] = Installation(packages)
                for library in _list_missing_libraries(settings):
                    self._missing_libraries[library] = Installation([f"pypi:{library.package}"])

        self.pinned_libraries = Installation(sorted(client_packages)) if client_packages else None
        self._installations = [*server_packages.values(), *self._missing_libraries.values()]
        if self.pinned_libraries:
            self._installations.append(self.pinned_libraries)

    def install(self) -> None:
        """Install what the cache lacks. A system without packages must have its client library.

        Raises:
            UserError: If a package or a version does not exist.
            InfrastructureError: If an installation fails, or a client library is missing.
        """
        self.require_client_libraries()
        for installation in self._installations:
            installation.install()

    def list_installations(self) -> list[str]:
        """Return a description of each set of packages that the run takes from the cache."""
        return [str(installation) for installation in self._installations]

    def require_client_libraries(self) -> None:
        """Raise InfrastructureError if a system without packages lacks its client library."""
        for service in self._services:
            library = service.client_settings.library
            if library and not (service.node_settings.packages or service.client_settings.packages):
                require_libraries(f"system {service.name!r}", {library.module: library.package})

    def require_installers(self) -> None:
        """Raise InfrastructureError if the cache lacks packages that nothing here can install."""
        for installation in self._installations:
            if not installation.read_manifest():
                installation.require_installers()

    def activate(self) -> None:
        """Let this process import the client libraries, or raise LibraryConflictError."""
        if self._services:
            use_libraries(self.pinned_libraries, list(self._missing_libraries.values()))

    def list_versions(self) -> tuple[InstalledPackage, ...]:
        """Return the installed packages and the active client libraries, or () without packages."""
        if not self._installations:
            return ()
        from importlib import metadata  # Slow to import.

        packages: list[InstalledPackage] = []
        for installation in self._installations:
            packages += installation.read_manifest()
        for service in self._services:
            if library := service.client_settings.library:
                with suppress(metadata.PackageNotFoundError):
                    version = metadata.version(library.package)
                    packages.append(InstalledPackage(library.package, version, PackageSource.PYPI))
        return tuple(dict.fromkeys(packages))


def _list_missing_libraries(settings: ClientSettings) -> list[ClientLibrary]:
    if settings.library is None or settings.packages:
        return []
    libraries = (settings.library, *settings.library.companions)
    return [library for library in libraries if not is_in_own_environment(library.module)]


def list_services(system: ExternalSystem) -> list[ExternalSystem]:
    """Return a system and the adapters of all its nodes and one-shot jobs."""
    names = chain(all_node_ids(system), *system.startup_stages())
    return list(dict.fromkeys((system, *map(system.service_of, names))))
