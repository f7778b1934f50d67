"""Cache compiled Jinja templates, because compiling one costs far more than rendering it."""

from __future__ import annotations

import sys
from contextlib import suppress
from pathlib import Path

import jinja2
from jinja2.bccache import Bucket


class TemplateCache(jinja2.FileSystemBytecodeCache):
    """Stores compiled templates as Python stores modules: in `__pycache__`, if that is writable."""

    def __init__(self, templates_dir: Path) -> None:
        super().__init__(str(templates_dir / "__pycache__"))

    def get_bucket(
        self, environment: jinja2.Environment, name: str, filename: str | None, source: str
    ) -> Bucket:
        """Look up a template. Jinja's own key omits the settings that affect the compiled code."""
        escaping = environment.autoescape, environment.finalize is None
        whitespace = environment.trim_blocks, environment.lstrip_blocks
        key = name, jinja2.__version__, sys.implementation.cache_tag, escaping, whitespace
        return super().get_bucket(environment, repr(key), filename, source)

    def load_bytecode(self, bucket: Bucket) -> None:
        with suppress(OSError, EOFError):
            super().load_bytecode(bucket)

    def dump_bytecode(self, bucket: Bucket) -> None:
        if not sys.dont_write_bytecode:
            with suppress(OSError):
                Path(self.directory).mkdir(exist_ok=True)
                super().dump_bytecode(bucket)
