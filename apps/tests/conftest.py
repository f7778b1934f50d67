"""Provide the fixtures of the container engines."""

from apps.tests.support.container_engines import engine, open_engine_session

__all__ = ["engine", "open_engine_session"]
