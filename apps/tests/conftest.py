"""Load the options, markers and fixtures of the core's tests, and the container engines."""

pytest_plugins = ["tests.support.common_plugin", "apps.tests.support.container_engines"]
