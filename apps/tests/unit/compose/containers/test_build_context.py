"""What the copy of a build context contains."""

from __future__ import annotations

from pathlib import Path, PurePosixPath

import pytest

from weaklink.apps.compose.containers.build_context import IgnoreRules, exclude_results
from weaklink.harness.report.text.junit import write_junit_xml

RUN = "plan/20250101T000000.000"


def create_context(root: Path, results: str, ignored: str) -> dict[str, str]:
    (root / results / RUN).mkdir(parents=True)
    (root / results / "current").symlink_to(RUN)
    (root / "src/results").mkdir(parents=True)
    for name in ("Dockerfile", "pom.xml", "secret"):
        (root / name).touch(0o700)
    (root / ".dockerignore").write_text(ignored)
    return {"context": str(root)}


@pytest.mark.parametrize("results", ["out", "."])
def test_copy_has_only_the_users_files(tmp_path: Path, results: str) -> None:
    build = create_context(tmp_path / "app", results, "secret\nDockerfile\n.*")
    write_junit_xml(tmp_path / "app/junit.xml", [])
    (tmp_path / "app/plan.accepted.yaml").touch()
    with exclude_results(build, tmp_path) as staged:
        copy = Path(staged["context"])
        names = {str(path.relative_to(copy)) for path in copy.rglob("*")}
        assert names == {".dockerignore", "Dockerfile", "pom.xml", "src", "src/results"}
        assert (copy / "pom.xml").stat().st_mode & 0o777 == 0o700
    assert not copy.exists()


def test_context_that_ignores_the_results_is_not_copied(tmp_path: Path) -> None:
    build = create_context(tmp_path / "app", "out", "/out/")
    with exclude_results(build, tmp_path) as staged:
        assert staged == build


def test_dockerfile_outside_the_context_is_still_found(tmp_path: Path) -> None:
    build = create_context(tmp_path / "app", "out", "") | {"dockerfile": "../Dockerfile"}
    with exclude_results(build, tmp_path) as staged:
        assert staged["dockerfile"] == str(tmp_path / "Dockerfile")


@pytest.mark.parametrize(
    ("lines", "path", "is_ignored"),
    [
        ("**/b", "a/b", True),
        ("b", "a/b", False),
        ("A", "a", False),
        ("a/**", "a", False),
        ("* !a/b", "a", False),
        ("* !a/b", "a/c", True),
        ("* !**/b", "a", False),
        ("* ![^x]", "a", False),
        ("!a a", "a", True),
    ],
)
def test_only_certainly_ignored_trees_are_skipped(lines: str, path: str, is_ignored: bool) -> None:
    assert IgnoreRules(lines.split()).ignores_tree(PurePosixPath(path)) == is_ignored
