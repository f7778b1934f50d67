"""Load the options, markers and fixtures that all tests share."""

pytest_plugins = ["tests.support.common_plugin"]
