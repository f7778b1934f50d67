"""The Makefile's installer uses the index that pip would use, with uv or with pip."""

from __future__ import annotations

import os
from collections.abc import Sequence

import pytest

from scripts import install

MIRROR = "http://127.0.0.1:1/simple"


def test_settings_follow_the_precedence_of_pip() -> None:
    listing = "\n".join(
        [
            ":env:.timeout='3'",
            "download.index-url='other'",
            "global.index-url='global'",
            "global.timeout='1'",
            "install.index-url='install'",
            "install.timeout='2'",
        ]
    )
    assert install.parse_pip_settings(listing) == {"index-url": "install", "timeout": "3"}


def test_conflicting_files_are_left_to_pip() -> None:
    with pytest.raises(install.UvUnusableError):
        install.parse_pip_settings("global.index-url='a'\nglobal.index-url='b'")


def test_lists_get_the_separators_of_uv() -> None:
    variables = install.translate_for_uv({"find-links": "\n/a\n/b", "trusted-host": "\na\nb"})
    assert variables == {"UV_FIND_LINKS": "/a,/b", "UV_INSECURE_HOST": "a b"}


@pytest.mark.parametrize(
    ("setting", "uv_exit_code", "expected"),
    [
        ("", 0, ["uv"]),
        ("", 1, ["uv", "pip"]),
        ("PIP_NO_INDEX", 0, ["pip"]),
        ("PIP_QUIET", 0, ["pip"]),
    ],
)
@pytest.mark.slow
def test_mirror_of_pip_is_never_bypassed(
    setting: str,
    uv_exit_code: int,
    expected: list[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # The machine's own files could have settings that only pip understands.
    for name in [name for name in os.environ if name.startswith("PIP_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("PIP_INDEX_URL", MIRROR)
    if setting:
        monkeypatch.setenv(setting, "1")
    installers = []

    def record(command: Sequence[str], **variables: str) -> int:
        installers.append(command[2])
        if command[2] == "pip":
            return 0
        assert variables == {"UV_INDEX_URL": MIRROR}
        return uv_exit_code

    monkeypatch.setattr(install, "run_with_progress", record)
    monkeypatch.setattr(install, "find_spec", lambda name: True)
    assert install.main(["-e", "."]) == 0
    assert installers == expected
