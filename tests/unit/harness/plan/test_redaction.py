"""A run's folder holds no secret, wherever the plan uses it and whatever its program does."""

import json
import sys
from pathlib import Path
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from weaklink.harness.base.errors import ErrorInfo, PlanError, shortened
from weaklink.harness.cli.main import main
from weaklink.harness.history.op import ASSERTION, NEMESIS, WATCH, Op, seen
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.redaction import Secrets
from weaklink.harness.plan.schema import dump_plan

TOKEN = 'sk/9Xq"7-live'
TELLTALE = """
import http.server, json, os, sys
from urllib.parse import quote

token = os.environ["KEY"]
print("starting with", sys.argv, repr(token), quote(token), open("app.conf").read(), flush=True)
print("x" * 235, token, "y" * 500, flush=True)
with open(sys.argv[2] + "/db", "wb") as file:
    file.write(b"\\0\\1" + token.encode() + b"\\2")
open(sys.argv[2] + "/key-" + quote(token, ""), "w").close()
if os.environ["DIES"] == "yes":
    raise SystemExit("cannot log in with " + token)

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = json.dumps([self.headers.get("Authorization")]).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

http.server.HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""
PLAN = """
system:
  command: [PYTHON, app.py, "{client}", "{data}", "--key=${TOKEN}"]
  environment: {KEY: "${TOKEN}", DIES: "${DIES}"}
  files: {app.conf: "key = ${TOKEN}"}
nodes: 1
workload:
  operations:
    look: {get: /, headers: {Authorization: "Bearer ${TOKEN}"}}
properties:
  - name: nobody is known
    always:
      {get: /, headers: {Authorization: "Bearer ${TOKEN}"}, every: "${EVERY}", expect: empty}
logs: {forbid: ["${TOKEN}"]}
nemesis: [{fault: exec, command: [sh, -c, 'echo "$0"; exit 1', "${TOKEN}"], at: 100ms}]
time_limit: 300ms
recovery_time: 100ms
"""


def secrets_of(system: str, **environ: str) -> Secrets:
    Path("p.yaml").write_text(f"system: {system}\nworkload: register\n")
    return Secrets(read_plan(Path("p.yaml"), environ=environ))


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(("dies", "code"), [("no", 1), ("yes", 255)])
def test_a_program_that_tells_its_secret_everywhere_leaves_it_nowhere(
    dies: str, code: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("app.py").write_text(TELLTALE)
    Path("p.yaml").write_text(PLAN.replace("PYTHON", sys.executable))
    for name, value in {"TOKEN": TOKEN, "DIES": dies, "EVERY": "100ms"}.items():
        monkeypatch.setenv(name, value)
    assert main(["run", "p.yaml", "--driver", "sim"]) == code
    said = "".join(capsys.readouterr())
    assert "${TOKEN}" in said and "9Xq" not in said
    files = [path for path in Path("results").rglob("*") if path.is_file()]
    assert [path for path in files if b"9Xq" in path.read_bytes() and path.suffix != ".png"] == []
    assert [path.name for path in Path("results/p").glob("2*/n1/data/key-*")] == ["key-${TOKEN}"]
    (data,) = Path("results/p").glob("2*/n1/data/db")
    assert data.read_bytes() == b"\0\1" + b"*" * len(TOKEN) + b"\2"
    if dies == "no":
        assert main(["replay", "latest"]) == 1
        assert "the same history" in capsys.readouterr().out
        monkeypatch.delenv("TOKEN")
        monkeypatch.delenv("EVERY")
        assert main(["check", "results/latest"]) == 1


def test_a_secret_is_known_by_its_parts_and_in_its_forms() -> None:
    environ = {
        "URL": "postgres://app:p%40ssw0rd@db/x",
        "PEM": "first line\nsecond line",
        "T": TOKEN,
    }
    secrets = secrets_of("{command: [app, '${URL}', '${PEM}', '--t=${T}']}", **environ)
    said = {"why": ["p@ssw0rd", "> second line", json.dumps(TOKEN), f"/?t={quote(TOKEN, '')}"]}
    assert secrets.hidden(said) == {"why": ["${URL}", "> ${PEM}", '"${T}"', "/?t=${T}"]}


@pytest.mark.parametrize("value", ["on", "20417123", "register"])
def test_what_is_short_or_a_number_or_in_the_plan_anyway_is_no_secret(value: str) -> None:
    assert not secrets_of("{command: [app, '${X}']}", X=value)


def test_a_word_is_hidden_neither_within_others_nor_in_faults_and_roles() -> None:
    secrets = secrets_of("{command: [app, '${X}']}", X="leader")
    assert secrets.hidden("leader, leaderless") == "${X}, leaderless"
    for op in (
        Op(0, 0, WATCH, "info", "role", ["leader", 1]),
        Op(0, 0, NEMESIS, "info", "kill", "leader"),
    ):
        assert secrets.hidden_op(op) == op


def test_the_dots_of_a_printed_command_are_not_taken_for_the_secret() -> None:
    with pytest.raises(PlanError, match="in place of the dots in X="):
        secrets_of("{command: [app, '${X}']}", X="...")


def test_the_kind_of_an_assertion_is_not_hidden() -> None:
    secrets = secrets_of("{command: [app, '${SYNC}']}", SYNC="sometimes")
    op = seen(ASSERTION, {"kind": "sometimes", "holds": False}, node="n1")
    assert secrets.hidden_op(op) == op


def test_no_end_of_a_secret_is_left_where_a_text_is_shortened() -> None:
    token = "AbCdEfGhIjKlMnOpQrStUvWxYz"
    secrets = secrets_of("{command: [app, '${X}']}", X=token)
    for before in range(40):
        said = secrets.hidden(shortened("." * before + token + "." * (40 - before), 45))
        assert not any(token[start : start + 6] in said for start in range(len(token) - 5))
    Path("weaklink.log").write_text(shortened(f"a {token} b", 25))
    secrets.hide_in([Path("weaklink.log")])
    assert Path("weaklink.log").read_text() == "a ${X} ... ${X} b"


def test_a_secret_is_known_in_the_json_of_other_languages() -> None:
    secrets = secrets_of("{command: [app, '${X}']}", X="a&b+c/d=")
    go, gson = r"a\u0026b+c/d=", r"a\u0026b+c/d\u003d"
    dotnet, php = r"a\u0026b\u002Bc/d=", r"a&b+c\/d="
    assert secrets.hidden([go, gson, dotnet, php]) == ["${X}"] * 4


def test_faults_and_patterns_keep_their_variables_in_a_smaller_plan() -> None:
    Path("p.yaml").write_text("""
system: {command: [app], logs: {forbid: "${A}"}}
workload: register
logs: {forbid: [panic], allow: ["${B}"]}
nemesis:
  - kill
  - {fault: exec, command: [migrate, "${C}"]}
  - {fault: upgrade, to: {environment: {KEY: "${D}"}}}
""")
    plan = read_plan(Path("p.yaml"), environ={name: f"9Xq-{name}-live" for name in "ABCD"})
    saved = dump_plan(replace(plan, nemesis=plan.nemesis[1:]))
    assert "9Xq" not in saved and all(f"${{{name}}}" in saved for name in "ABCD")


def test_no_file_is_changed_outside_the_run() -> None:
    secrets = secrets_of("{command: [app, '${X}']}", X=TOKEN)
    Path("theirs").write_text(TOKEN)
    Path("soft").symlink_to("theirs")
    Path("hard").hardlink_to("theirs")
    secrets.hide_in([Path("soft"), Path("hard")])
    assert (Path("theirs").read_text(), Path("hard").read_text()) == (TOKEN, "${X}")


def test_redaction_keeps_the_code_and_field_names_of_an_error() -> None:
    secrets = secrets_of("{command: [app, '${A}', '${B}']}", A="node-crashed", B="log_tail")
    error = ErrorInfo("node-crashed", "node-crashed", {"log_tail": "log_tail"})
    assert secrets.hidden(error) == ErrorInfo("node-crashed", "${A}", {"log_tail": "${B}"})


def test_secrets_are_replaced_in_file_names_and_link_targets() -> None:
    secrets = secrets_of("{command: [app, '${X}', '${Y}']}", X=TOKEN, Y="weaklink")
    in_url = quote(TOKEN, "")
    files = [f"run/n1/{TOKEN}/f-{in_url}", f"run/n1/{in_url}", "run/weaklink.log", f"out/{in_url}"]
    for name in files:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text("kept")
    Path("run/link").symlink_to(f"n1/{TOKEN}")
    Path("run/outside").symlink_to("../out")

    secrets.hide_in_names(Path("run"))

    names = {str(path.relative_to("run")) for path in Path("run").rglob("*")}
    nested = {name for name in names if name.endswith("/f-${X}")}
    assert len(nested) == 1
    assert names == {"link", "outside", "weaklink.log", "n1", "n1/${X}", "n1/${X}~"} | nested
    assert Path("run/link").readlink() == Path("n1/${X}")
    assert Path("out", in_url).read_text() == "kept"
