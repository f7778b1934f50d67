"""The table of limits on input has the values that the code applies."""

from __future__ import annotations

from tests.support.manual import read_section
from weaklink.harness.base import input_limits
from weaklink.harness.interfaces import system
from weaklink.harness.plan import env_files, fuzz_options, matrix, schema
from weaklink.harness.replay import bundle
from weaklink.harness.results import run_directory


def test_table_has_the_limits_of_the_code() -> None:
    lines = read_section("installation.md", "Limits on input").splitlines()
    rows = [line.split("|")[-2].strip() for line in lines if line.startswith("|")]
    assert rows[2:] == [
        f"{input_limits.MAX_YAML_BYTES >> 20} MB",
        f"{input_limits.MAX_DEPTH} levels",
        f"{input_limits.MAX_YAML_VALUES:,}",
        f"{input_limits.MAX_YAML_CHARACTERS:,}",
        f"{matrix.MAX_CELLS:,}",
        "146 years",
        f"{fuzz_options.MAX_NODES}",
        f"{system.MAX_NODES:,}",
        f"{schema.MAX_CLIENTS:,}",
        f"{schema.MAX_RUNS:,}",
        f"{env_files.MAX_FILE_LENGTH:,}",
        f"{input_limits.MAX_HISTORY_BYTES >> 30} GB",
        f"{input_limits.MAX_HISTORY_LINE_BYTES >> 20} MB",
        "200 levels",
        f"{input_limits.SMALL_CONTENT_BYTES >> 20} MB",
        f"{input_limits.MAX_DECOMPRESSED_BYTES >> 30} GB",
        f"{input_limits.MAX_EXPANSION} times",
        f"{run_directory.MAX_BYTES_BY_FILE[run_directory.HISTORY_FILE] >> 30} GB",
        f"{run_directory.MAX_BYTES_BY_FILE[run_directory.RESULTS_FILE] >> 20} MB",
        f"{run_directory.DEFAULT_MAX_BYTES >> 20} MB",
        f"{bundle.MAX_MEMBERS:,}",
        f"{bundle.MAX_EXPANSION} times",
    ]
