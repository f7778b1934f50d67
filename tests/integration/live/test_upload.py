"""What is sent to a remote host runs there, and is named by what is in it."""

from __future__ import annotations

import io
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from weaklink.harness.base.errors import UserError
from weaklink.harness.drivers.live.hosts import upload
from weaklink.systems import REGISTRY

NODE = """
import sys
import weaklink.harness.drivers.live.node_main, weaklink.harness.drivers.live.network.proxy_main
import weaklink.harness.drivers.live.hosts.agent
from weaklink.harness.runner import build
from weaklink.harness.runner import components
from weaklink.harness.contracts.driver import SystemSpec
for system in sys.argv[1:]:
    components.build_system(SystemSpec(system, 3, {}))
places = {m.__file__ for m in sys.modules.values() if getattr(m, "__file__", None)}
assert not any("site-packages" in place for place in places), places
"""


def unpacked(archives: tuple[upload.Archive, ...], folder: Path) -> list[str]:
    """The folders that the archives are unpacked in."""
    for one in archives:
        with zipfile.ZipFile(io.BytesIO(one.data())) as file:
            file.extractall(folder / one.name)
    return [str(folder / one.name) for one in archives]


def test_bare_python_runs_nodes_from_the_archives(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Those of a system of one's own hold the bundled ones, too."""
    mine = tmp_path / "mine"
    (mine / "sent_system").mkdir(parents=True)
    (mine / "sent_system/__init__.py").write_text("")
    (mine / "sent_system/main.py").write_text(
        "import sent_words\nfrom weaklink.harness.contracts.system import for_plans\n\n"
        "@for_plans\ndef Own(nodes):\n    return sent_words.Toy(nodes)\n"
    )
    (mine / "sent_words.py").write_text("from weaklink.systems.toy import Toy as Toy\n")
    monkeypatch.syspath_prepend(str(mine))
    paths = unpacked(upload.archives("sent_system.main:Own"), tmp_path / "there")
    systems = sorted({*REGISTRY} - {"maelstrom"})  # which is a program of the user's
    done = subprocess.run(
        [sys.executable, "-S", "-P", "-c", NODE, *systems, "sent_system.main:Own"],
        env={"PYTHONPATH": ":".join(paths)},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr


def test_archive_is_named_by_what_is_in_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "own_module.py"
    monkeypatch.syspath_prepend(str(tmp_path))
    file.write_text("A = 1\n")
    packages, first = upload.archives("own_module:A")
    assert upload.archives("own_module:A") == (packages, first)
    assert first.data() == upload.archives("own_module:A")[1].data()
    file.write_text("A = 2\n")
    again, second = upload.archives("own_module:A")
    assert again == packages and second.name != first.name


def test_system_of_ones_own_that_is_nowhere_is_the_users_mistake() -> None:
    with pytest.raises(UserError, match="no module named 'no_such_module'; PYTHONPATH says"):
        upload.archives("no_such_module:Factory")
