"""Secrets never reach a run directory, even if the program under test leaks them."""

import json
import traceback
from base64 import b64encode
from pathlib import Path
from random import Random
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from tests.support.seeds import Seeds
from weaklink.harness.base.errors import (
    TRUNCATION_MARKER,
    ErrorInfo,
    PlanError,
    UserError,
    truncate_middle,
)
from weaklink.harness.base.log import log_warning
from weaklink.harness.history.op import ASSERTION_F, NEMESIS, WATCH, Op, invoke, observation
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import UnexpandedEnviron
from weaklink.harness.results.repro_command import format_replay_command, format_repro_command
from weaklink.harness.run.driving import OpRecorder

TOKEN = 'sk/9Xq"7-live'


def plan_secrets(system: str, **environ: str) -> SecretRedactor:
    Path("p.yaml").write_text(f"system: {system}\nworkload: register\nsecrets: {list(environ)}\n")
    return SecretRedactor(read_plan(Path("p.yaml"), environ=environ))


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_parts_and_encodings_of_a_secret_are_redacted() -> None:
    environ = {
        "URL": "postgres://app:p%40ssw0rd@db/x",
        "PEM": "first line\nsecond line",
        "T": TOKEN,
    }
    secrets = plan_secrets("{command: [app, '${URL}', '${PEM}', '--t=${T}']}", **environ)
    output = {"why": ["p@ssw0rd", "> second line", json.dumps(TOKEN), f"/?t={quote(TOKEN, '')}"]}
    assert secrets.redact(output) == {"why": ["${URL}", "> ${PEM}", '"${T}"', "/?t=${T}"]}


UNREDACTABLE = ["on", "20417123", "-204171.5", "register", "ab\ncd\nef", "  abc  "]


@pytest.mark.parametrize("value", UNREDACTABLE)
@pytest.mark.parametrize("system", ["{command: [app, '${X}']}", "{command: [app], env_file: vars}"])
def test_declared_secret_that_cannot_be_redacted_is_refused(system: str, value: str) -> None:
    Path("vars").write_text(f'X="{value}"')
    Path("p.yaml").write_text(f"system: {system}\nworkload: register\nsecrets: [X]\n")
    environ = {"X": value} if "${X}" in system else {}
    with pytest.raises(PlanError) as refusal:
        read_plan(Path("p.yaml"), environ=environ)
    (issue,) = refusal.value.issues
    assert issue.location.line == 3 and value not in issue.message.split()
    assert read_plan(Path("p.yaml"), environ=UnexpandedEnviron()).secrets == ("X",)


def read_with_variable(source: str, name: str, value: str) -> Plan:
    """Read a plan whose program gets an undeclared variable from the shell or from a file."""
    option = f"environment: {{V: '${{{name}}}'}}" if source == "shell" else "env_file: vars"
    Path("vars").write_text(f'OTHER=1\n{name}="{value}"')
    Path("p.yaml").write_text(f"workload: register\nsystem: {{command: [app], {option}}}\n")
    return read_plan(Path("p.yaml"), environ={name: value} if source == "shell" else {})


@pytest.mark.parametrize("source", ["shell", "file"])
@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("DB_PASSWORD", "48151623"),
        ("DB_PASSWORD", "q9Xq"),
        ("DB_PASSWORD", "register"),
        ("DB_PASSWORD_PROD", "48151623"),
        ("LICENSE_KEY", "48151623"),
        ("MAX_PASSWORD", "4815"),
        ("DB", "postgres://me:48151623@db/shop"),
        ("DB", "postgres://me:register@db/shop"),
        ("DB", "dbname=shop password=q9Xq"),
        ("HEADER", "Bearer 48151623"),
    ],
)
def test_undeclared_secret_that_cannot_be_redacted_is_refused(
    source: str, name: str, value: str
) -> None:
    with pytest.raises(PlanError) as refusal:
        read_with_variable(source, name, value)
    (issue,) = refusal.value.issues
    assert issue.location == ("p.yaml" if source == "shell" else "vars", 2)
    assert name in issue.message
    assert not any(part in str(issue) for part in ("4815", "q9Xq", "register"))
    assert read_plan(Path("p.yaml"), environ=UnexpandedEnviron()).workload.name == "register"


@pytest.mark.parametrize("source", ["shell", "file"])
@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("MAX_TOKENS", "100000"),
        ("TOKEN_TTL_MS", "3600000"),
        ("PASSWORD_MIN_LENGTH", "8"),
        ("JWT_ALGORITHM", "HS256"),
        ("KEY_DISTRIBUTION", "exponential"),
        ("USE_AUTH", "True"),
        ("REDIS_PASSWORD", "null"),
    ],
)
def test_setting_that_is_named_after_a_secret_is_shown_everywhere(
    source: str, name: str, value: str
) -> None:
    plan = read_with_variable(source, name, value)
    assert not SecretRedactor(plan)
    if source == "shell":
        assert plan.shell_variables == {name: value}
        assert value in dump_plan(plan) and name not in dump_plan(plan)


def test_every_variable_is_refused_or_has_one_treatment(seeds: Seeds) -> None:
    names = ["DB_PASSWORD", "TOKEN_FILE", "MAX_TOKENS", "STRIPE_KEY", "COLOR"]
    alphabets = ["0123456789", "qxzjv", "qX7-/&", "0x1F"]
    treatments = set()
    for seed in seeds(60):
        rng = Random(seed)
        name = rng.choice(names)
        value = "".join(rng.choices(rng.choice(alphabets), k=rng.choice([4, 6, 12])))
        try:
            plan = read_with_variable("shell", name, value)
        except PlanError:
            treatments.add("refused")
            continue
        outputs = (
            dump_plan(plan),
            format_repro_command(plan, PlanOverrides()),
            SecretRedactor(plan).redact(f"-p{value}s"),
        )
        (is_shown,) = {value in output for output in outputs}
        treatments.add("shown" if is_shown else "hidden")
    assert treatments == {"refused", "shown", "hidden"}


def test_value_that_the_plan_has_as_its_default_is_no_secret() -> None:
    Path("p.yaml").write_text("system: {command: [app, '${PASSWORD:-1234}']}\nworkload: register\n")
    plan = read_plan(Path("p.yaml"), environ={"PASSWORD": "1234"})
    assert plan.shell_variables == {"PASSWORD": "1234"}
    assert not SecretRedactor(read_plan(Path("p.yaml"), environ={}))
    with pytest.raises(PlanError):
        read_plan(Path("p.yaml"), environ={"PASSWORD": "4815"})


def test_environment_overrides_a_refused_variable_of_a_file() -> None:
    Path("vars").write_text("PASSWORD=4815")
    system = "{command: [app], env_file: vars, environment: {PASSWORD: test}}"
    assert not plan_secrets(system)


@pytest.mark.parametrize(
    "entry",
    ["nemesis: {fault: kill, targets: '${TOKEN}'}", "fuzz: {safe_settings: {a: ['${TOKEN}', b]}}"],
)
def test_undeclared_secret_is_refused_in_a_field_that_would_save_it(entry: str) -> None:
    Path("p.yaml").write_text(f"system: {{command: [app]}}\nworkload: register\n{entry}")
    with pytest.raises(PlanError, match="is saved with the run") as refusal:
        read_plan(Path("p.yaml"), environ={"TOKEN": TOKEN})
    assert refusal.value.issues[0].location.line == 3 and "9Xq" not in str(refusal.value)


def test_secrets_that_share_a_value_are_redacted_separately() -> None:
    secrets = plan_secrets(
        "{command: [app, '${A}:${B}${C}']}", A="ab:9Xq-a", B="9Xq-bb", C="9Xq-cc"
    )
    assert secrets.redact("9Xq-cc 9Xq-bb ab:9Xq-a") == "${C} ${B} ${A}"


def test_warnings_and_exceptions_of_a_run_are_redacted(caplog: pytest.LogCaptureFixture) -> None:
    secrets = plan_secrets("{command: [app, '${X}']}", X=TOKEN)
    cookie = "9XqhQp3Lm92xTr7Vb"
    failure = UserError(f"cannot use {TOKEN}", hint=cookie)
    failure.__cause__ = ExceptionGroup("tasks", [KeyError(cookie)])
    failure.add_note(TOKEN)
    with pytest.raises(UserError) as raised, secrets.guard_output():
        secrets.add_captured(cookie)
        log_warning(f"retrying {TOKEN}")
        raise failure
    text = "".join(traceback.format_exception(raised.value))
    assert "KeyError: '<secret-1>'" in text and "9Xq" not in text
    assert str(raised.value.info) == "cannot use ${X}\n<secret-1>"
    assert caplog.messages == ["retrying ${X}"]


def test_declared_secret_is_refused_only_in_a_field_that_would_save_it() -> None:
    plan = "system: raft\nworkload: register\nsecrets: [X]\ntitle: '${X}'\ndescription: a ${X}\n"
    Path("p.yaml").write_text(plan + "logs: {forbid: '${X}'}")
    assert "9Xq" not in dump_plan(read_plan(Path("p.yaml"), environ={"X": TOKEN}))
    Path("p.yaml").write_text(plan + "nemesis: {fault: kill, targets: '${X}'}")
    with pytest.raises(PlanError, match=r"nemesis\.targets") as refusal:
        read_plan(Path("p.yaml"), environ={"X": TOKEN})
    assert "9Xq" not in str(refusal.value)


@pytest.mark.parametrize("user", ["", "a:", "me:", "you:"])
@pytest.mark.parametrize("ending", ["", "\n", "@db"])
def test_secret_is_redacted_within_base64(user: str, ending: str) -> None:
    secrets = plan_secrets("{command: [app, '${X}']}", X=TOKEN)
    redacted = secrets.redact(b64encode(f"{user}{TOKEN}{ending}".encode()).decode())
    before, placeholder, after = redacted.partition("${X}")
    assert placeholder and len(before) <= len(user) + 2 and len(after) <= len(ending) + 5
    other = b64encode(f"{user}{TOKEN.upper()}{ending}".encode()).decode()
    assert secrets.redact(other) == other


def test_declared_secret_may_be_empty() -> None:
    assert not plan_secrets("{command: [app, '${X}']}", X="")


def test_declared_secret_inside_another_variable_is_redacted_alone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PIN", "hunter2")
    monkeypatch.setenv("LOGIN", "me:hunter2")
    Path("p.yaml").write_text("{system: {command: ['${LOGIN}']}, workload: set, secrets: [PIN]}")
    plan = read_plan(Path("p.yaml"))
    assert SecretRedactor(plan).redact("got hunter2") == "got ${PIN}"
    # Without PIN, a repetition would not know that LOGIN is a secret.
    assert 'PIN="${PIN?}"' in format_repro_command(plan, PlanOverrides())
    assert 'PIN="${PIN?}"' in format_replay_command(Path("run"), plan)


def test_redaction_skips_faults_and_roles() -> None:
    secrets = plan_secrets("{command: [app, '${X}']}", X="leader")
    assert secrets.redact("leader, -pleader") == "${X}, -p${X}"
    for op in (
        Op(0, 0, WATCH, "info", "role", ["leader", 1]),
        Op(0, 0, NEMESIS, "info", "kill", "leader"),
    ):
        assert secrets.redact_op(op) == op


def test_assertion_kind_is_not_redacted() -> None:
    secrets = plan_secrets("{command: [app, '${SYNC}']}", SYNC="sometimes")
    op = observation(ASSERTION_F, {"kind": "sometimes", "holds": False}, node="n1")
    assert secrets.redact_op(op) == op


def test_truncated_text_leaks_no_fragment_of_a_secret() -> None:
    token = "AbCdEfGhIjKlMnOpQrStUvWxYz"
    secrets = plan_secrets("{command: [app, '${X}']}", X=token)
    for before in range(40):
        output = secrets.redact(truncate_middle("." * before + token + "." * (40 - before), 45))
        assert not any(token[start : start + 6] in output for start in range(len(token) - 5))
    Path("weaklink.log").write_text(truncate_middle(f"a {token} b", 25))
    secrets.redact_files([Path("weaklink.log")])
    assert Path("weaklink.log").read_text() == "a ${X} ... ${X} b"


def test_json_escapes_of_other_languages_are_redacted() -> None:
    secrets = plan_secrets("{command: [app, '${X}']}", X="a&b+c/d=")
    go = r"a\u0026b+c/d="
    gson = r"a\u0026b+c/d\u003d"
    dotnet = r"a\u0026b\u002Bc/d="
    php = r"a&b+c\/d="
    assert secrets.redact([go, gson, dotnet, php]) == ["${X}"] * 4


def test_shrunk_plan_keeps_variables_in_faults_and_log_patterns() -> None:
    Path("p.yaml").write_text("""
system: {command: [app], logs: {forbid: "${A}"}}
workload: register
secrets: [A, B, C, D]
logs: {forbid: [panic], allow: ["${B}"]}
nemesis:
  - kill
  - {fault: exec, command: [migrate, "${C}"]}
  - {fault: upgrade, to: {environment: {KEY: "${D}"}}}
""")
    plan = read_plan(Path("p.yaml"), environ={name: f"9Xq-{name}-live" for name in "ABCD"})
    saved = dump_plan(replace(plan, nemesis=plan.nemesis[1:]))
    assert "9Xq" not in saved and all(f"${{{name}}}" in saved for name in "ABCD")


@pytest.mark.parametrize("gap", [1, 255, 256, 257, 100_000])
@pytest.mark.parametrize("margin", [0, 5000])
def test_secrets_between_runs_of_zeros_are_masked_in_place(gap: int, margin: int) -> None:
    secrets = plan_secrets("{command: [app, '${X}']}", X=TOKEN)
    cookie = "Zk81hQp3Lm92xTr7Vb"
    secrets.add_captured(cookie)

    def make_file(*parts: str) -> bytes:
        return bytes(margin) + bytes(gap).join(map(str.encode, parts)) + bytes(margin)

    Path("db").write_bytes(make_file(TOKEN, "row", cookie))
    secrets.redact_files([Path("db")])
    assert Path("db").read_bytes() == make_file("*" * len(TOKEN), "row", "*" * len(cookie))


def test_no_file_is_changed_outside_the_run() -> None:
    secrets = plan_secrets("{command: [app, '${X}']}", X=TOKEN)
    Path("theirs").write_text(TOKEN)
    Path("soft").symlink_to("theirs")
    Path("hard").hardlink_to("theirs")
    secrets.redact_files([Path("soft"), Path("hard")])
    assert (Path("theirs").read_text(), Path("hard").read_text()) == (TOKEN, "${X}")


def test_redaction_keeps_the_code_and_field_names_of_an_error() -> None:
    secrets = plan_secrets("{command: [app, '${A}', '${B}']}", A="node-crashed", B="log_tail")
    error = ErrorInfo("node-crashed", "node-crashed", {"log_tail": "log_tail"})
    assert secrets.redact(error) == ErrorInfo("node-crashed", "${A}", {"log_tail": "${B}"})


def test_secrets_are_replaced_in_file_names_and_link_targets() -> None:
    secrets = plan_secrets("{command: [app, '${X}', '${Y}']}", X=TOKEN, Y="weaklink")
    in_url = quote(TOKEN, "")
    files = [f"run/n1/{TOKEN}/f-{in_url}", f"run/n1/{in_url}", "run/weaklink.log", f"out/{in_url}"]
    for name in files:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text("kept")
    Path("run/link").symlink_to(f"n1/{TOKEN}")
    Path("run/outside").symlink_to("../out")

    secrets.redact_file_names(Path("run"))

    names = {str(path.relative_to("run")) for path in Path("run").rglob("*")}
    nested = {name for name in names if name.endswith("/f-${X}")}
    assert len(nested) == 1
    assert names == {"link", "outside", "weaklink.log", "n1", "n1/${X}", "n1/${X}~"} | nested
    assert Path("run/link").readlink() == Path("n1/${X}")
    assert Path("out", in_url).read_text() == "kept"


@pytest.mark.parametrize(
    ("name", "value", "is_secret"),
    [
        ("BUG", "9Xq-value", False),
        ("KEYSPACE", "9Xq-value", False),
        ("PWD", "/9Xq-value", False),
        ("DB", "postgres://me@db/9Xq-value", False),
        ("DB", "postgres://me:9Xq-value@db", True),
        ("DB", "host=db password=9Xq-value", True),
        ("HEADER", "Bearer 9Xq-value", True),
        ("PGPASSWORD", "9Xq-value", True),
        ("stripe_key", "9Xq-value", True),
        ("DECLARED", "9Xq-value", True),
    ],
)
def test_only_declared_or_apparent_secrets_are_hidden(
    name: str, value: str, is_secret: bool
) -> None:
    system = f"{{command: [app, '${{{name}}}']}}"
    Path("p.yaml").write_text(f"system: {system}\nworkload: register\nsecrets: [DECLARED]\n")
    plan = read_plan(Path("p.yaml"), environ={name: value})
    assert ("9Xq" not in dump_plan(plan)) == is_secret
    assert ("9Xq" not in SecretRedactor(plan).redact(value)) == is_secret
    assert plan.shell_variables == {name: None if is_secret else value}


def test_saved_plan_needs_only_the_secrets_of_a_value_with_several_variables() -> None:
    command = "[app, '{client}', '${ME}:${TOKEN}@${HOST:-{address}}']"
    Path("p.yaml").write_text(f"system: {{command: {command}}}\nworkload: register\n")
    plan = read_plan(Path("p.yaml"), environ={"ME": "{node}${x}", "TOKEN": TOKEN})
    Path("saved.yaml").write_text(dump_plan(plan))
    assert "9Xq" not in dump_plan(plan)
    assert read_plan(Path("saved.yaml"), environ={"TOKEN": TOKEN}).system == plan.system


def test_captured_secrets_have_distinct_and_stable_pseudonyms() -> None:
    secrets = plan_secrets("{command: [app]}")
    for value in (TOKEN, f"{TOKEN}-longer", TOKEN):
        secrets.add_captured(value)
    redacted = secrets.redact({TOKEN: [f"a={TOKEN}-longer;{TOKEN}{TOKEN}"]})
    assert redacted == {"<secret-1>": ["a=<secret-2>;<secret-1><secret-1>"]}
    for encoded in (quote(TOKEN, ""), json.dumps(TOKEN)[1:-1], b64encode(TOKEN.encode()).decode()):
        assert secrets.redact(encoded).startswith("<secret-1.")
    assert "9Xq" not in secrets.redact(f"{TOKEN[:-2]}{TRUNCATION_MARKER}{TOKEN[2:]}")


@pytest.mark.parametrize("value", ["aB3-xyz", "1234567890", "anonymous", "in-the-plan", "order-17"])
def test_ordinary_or_known_captured_values_are_not_secrets(value: str) -> None:
    secrets = plan_secrets("{command: [app, in-the-plan]}")
    secrets.redact_op(invoke("order", {"id": "order-17"}))
    secrets.add_captured(value)
    assert secrets.redact(value) == value


def test_event_is_redacted_if_its_secret_is_captured_later() -> None:
    secrets = plan_secrets("{command: [app]}")
    recorder = OpRecorder(None, None, secrets)
    recorder(observation("query", [TOKEN]))
    secrets.add_captured(TOKEN)
    recorder.redact_again()
    assert [op.value for op in recorder.ops] == [["<secret-1>"]]


def read_with_url(url: str, *overrides: str, footer: str = "") -> Plan:
    system = f"{{command: [app], environment: {{DB: '{url}'}}}}"
    Path("p.yaml").write_text(f"workload: register\ndriver: live\nsystem: {system}\n{footer}")
    return read_plan(Path("p.yaml"), overrides, environ={"PASSWORD": "9Xq-value"})


@pytest.mark.parametrize(
    ("url", "overrides"),
    [
        ("postgres://me:hunter2@db.example.com/shop", ()),
        ("postgres://me:hunter2@localhost:5432/shop", ()),
        ("${UNSET:-redis://:hunter2@cache}", ()),
        ("none", ("system.environment.DB=postgres://me:hunter2@db.example.com",)),
    ],
)
def test_literal_password_of_another_server_is_refused(url: str, overrides: tuple[str]) -> None:
    with pytest.raises(PlanError) as refusal:
        read_with_url(url, *overrides)
    (issue,) = refusal.value.issues
    assert issue.path == "system.environment.DB"
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize(
    "url",
    [
        "postgres://me:${PASSWORD}@db.example.com/shop",
        "postgres://me:hunter2@{address}:{client}/shop",
        "postgres://me:hunter2@localhost:{client}/shop",
        "postgres://me@db.example.com:5432/shop",
    ],
)
def test_url_may_have_a_variable_or_the_password_of_a_node(url: str) -> None:
    assert "9Xq-value" not in dump_plan(read_with_url(url))


def test_saved_plan_with_a_literal_password_still_opens() -> None:
    url = "postgres://me:hunter2@db.example.com/shop"
    assert url in dump_plan(read_with_url(url, footer="# Results format: 2\n"))
