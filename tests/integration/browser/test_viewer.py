"""Using a run's page in Chromium: selection, stepping, search, links and untrusted text."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import Browser, find_layout_problems, launch_browser
from tests.support.builders.anomalies import AnomalyBuilder, stale_read_example
from tests.support.paths import ROOT
from tests.support.run_page import HOSTILE_TEXT, read_page_data, write_page
from weaklink import check
from weaklink.checker.interface import CheckResult, LogExcerpt, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import MS
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.recording.builder import save_recording
from weaklink.harness.recording.recording import (
    MessageOutcome,
    MessageRecord,
    Recording,
    StateRecord,
    StepRecord,
)
from weaklink.harness.report import write_results_index
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = pytest.mark.xdist_group("viewer")

STALE_READS = {
    "name": "stale",
    "system": "zookeeper",
    "workload": {"name": "register", "keys": 2, "readers": {"node": "n3", "threads": 3}},
    "time_limit": "2s",
    "nemesis": [{"fault": "partition", "targets": ["n3"], "at": "1s", "duration": "800ms"}],
    "expect": {"linearizable": "invalid"},
}


@pytest.fixture(scope="module")
def run_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Save a run with stale reads, and move its results directory."""
    results = tmp_path_factory.mktemp("results")
    directory = run_plan(load_plan(STALE_READS), RunOptions(results_dir=results)).directory
    assert directory
    write_results_index(results)
    moved = results.rename(results.with_name("moved #1 ü"))
    return moved / directory.relative_to(results)


@pytest.fixture(scope="module")
def browser(run_dir: Path) -> Iterator[Browser]:
    with launch_browser() as instance:
        yield instance


@pytest.fixture
def page(browser: Browser, run_dir: Path) -> Iterator[Any]:
    with browser.open(run_dir / "report.html") as opened:
        yield opened
    assert browser.errors == []


def get_selection(page: Any) -> str:
    return str(page.get_attribute(".row.selected", "data-event"))


def list_rows(page: Any) -> list[str]:
    return list(page.eval_on_selector_all(".row", "rows => rows.map(row => row.dataset.event)"))


def test_page_opens_on_the_stale_answer_and_shows_its_cause(page: Any, run_dir: Path) -> None:
    data = read_page_data(run_dir / "report.html")
    (read,) = (op for op in data.ops if op.index == data.anomalies[0].violating_op)
    assert page.inner_text("#details h2").startswith("n3 at")
    assert "AppendEntries dropped (partition)" in page.locator("#lanes text").all_text_contents()
    assert "partition" not in " ".join(page.locator(".period").all_text_contents())
    cells = page.locator("#states tr", has_text=f"key {read.facts['key']}").locator("td")
    leader_value, _, stale_value = cells.all_inner_texts()
    assert stale_value == read.facts["result"] != leader_value

    opening = get_selection(page)
    cells.last.locator("button").click()
    assert f"→ {stale_value}" in page.inner_text("#details .changed")
    page.go_back()
    page.wait_for_selector(f".row.selected[data-event={opening}]")


def test_messages_of_the_counterexample_stand_out(page: Any) -> None:
    assert page.locator(".arrow.context").count()
    own = page.locator(".arrow:not(.context, .selected) title").all_text_contents()
    assert any("→ process" in title for title in own)
    page.click("#all-messages")
    assert not page.locator(".arrow.context").count()


def test_all_panels_follow_one_selection(page: Any) -> None:
    operation = page.locator("#proof .cycle button").first
    operation.click()
    selection = f"op-{operation.get_attribute('data-op')}"
    assert get_selection(page) == page.get_attribute(".op.selected", "data-event") == selection
    assert operation.inner_text() in page.locator("#lanes text").all_text_contents()
    _, _, text = operation.inner_text().partition(": ")
    assert text and text in page.inner_text("#details")

    assert text in page.inner_text("#followed-op")
    page.get_by_text("Back to the anomaly").click()
    page.locator("#lanes text.bad", has_text="dropped").first.click()
    assert "dropped (partition)" in page.inner_text(".row.selected")
    assert "dropped (partition)" in page.inner_text("#details")
    assert page.locator("#proof .selected").count() == 0

    page.locator(".row.kind-fault").click()
    assert "Fault: partition" in page.inner_text("#details")


def test_arrow_keys_step_and_the_address_restores_the_selection(page: Any) -> None:
    rows = list_rows(page)
    position = rows.index(get_selection(page))
    for key, offset in (("ArrowLeft", -1), ("ArrowLeft", -2), ("ArrowRight", -1)):
        page.keyboard.press(key)
        assert get_selection(page) == rows[position + offset]
    page.click("[data-action=next-anomaly]")
    page.click("#all-messages")
    page.keyboard.press("ArrowLeft")
    assert len(list_rows(page)) > len(rows)
    before = (page.inner_text("header"), page.inner_text("#side"), list_rows(page))
    assert "Anomaly 2 of 2" in before[0]
    page.reload()
    assert (page.inner_text("header"), page.inner_text("#side"), list_rows(page)) == before


def test_invalid_address_opens_the_first_anomaly(page: Any) -> None:
    opening = get_selection(page)
    page.goto(page.url + '#anomaly=99&select="]&tab=x&panel=y&node=z&order=NaN')
    page.reload()
    assert get_selection(page) == opening


def test_search_finds_hidden_events_and_log_lines(page: Any) -> None:
    assert "gets GetData" not in " ".join(page.locator(".row:not(.selected)").all_inner_texts())
    page.fill("#search", "GETS getdata")
    page.select_option("#node-filter", "n2")
    assert set(page.locator(".row > b").all_inner_texts()) == {"n2"}
    page.press("#search", "Shift+Enter")
    assert "gets GetData" in page.inner_text(".row.selected")
    assert page.inner_text("#details h2").startswith("n2 at")

    page.click("[data-panel=logs]")
    assert page.inner_text("#list") == "No log lines match."
    page.fill("#search", "follower")
    page.locator(".row").first.click()
    assert "of n2/node.log" in page.inner_text("#details")


def test_enter_in_the_search_box_wraps_around(page: Any) -> None:
    page.fill("#search", "partition")
    page.locator(".row").last.click()
    last = get_selection(page)
    page.press("#search", "Enter")
    assert get_selection(page) == list_rows(page)[0] != last
    page.press("#search", "Shift+Enter")
    assert get_selection(page) == last


def test_number_of_an_anomaly_is_shown_only_above_that_anomaly(page: Any) -> None:
    first = page.inner_text("h1")
    page.click("[data-action=next-anomaly]")
    assert page.inner_text("#anomaly-number") == "2" and page.inner_text("h1") != first
    page.click("[data-tab=charts]")
    assert page.inner_text("h1") == first and page.is_hidden("#anomaly-number")


def test_phone_shows_the_details_of_a_selection_and_the_fault_in_a_caption(
    browser: Browser, run_dir: Path
) -> None:
    with browser.open(run_dir / "report.html", 390) as page:
        height = page.viewport_size["height"]
        assert (
            page.locator("#details").bounding_box()["y"]
            > page.locator("#proof").bounding_box()["y"]
        )
        page.locator("#lanes .op").first.click()
        assert 0 < page.locator("#details h2").bounding_box()["y"] < height - 100
        page.click("[data-tab=charts]")
        caption = page.locator("figcaption").first.inner_text()
        assert "Fault: partition of n3 from the other nodes, from 1.00" in caption


def test_zooming_and_dragging_keep_the_selection(page: Any) -> None:
    opening = get_selection(page)
    bar = page.locator(".op.violation")
    original = bar.bounding_box()
    page.keyboard.press("+")
    zoomed = bar.bounding_box()
    assert zoomed["width"] > 1.5 * original["width"]
    page.mouse.move(500, 300)
    page.mouse.down()
    page.mouse.move(470, 300, steps=2)
    page.mouse.up()
    assert bar.bounding_box()["x"] == pytest.approx(zoomed["x"] - 30, abs=1)
    assert get_selection(page) == opening
    page.keyboard.press("0")
    assert bar.bounding_box() == original


def test_links_lead_to_the_index_and_back(page: Any, run_dir: Path) -> None:
    page.click("[data-tab=charts]")
    page.wait_for_function("document.querySelector('#tab-charts img').naturalWidth > 0")
    links = page.eval_on_selector_all("a", "all => all.map(a => a.getAttribute('href'))")
    assert "n3/node.log" in links
    assert all((run_dir / link).is_file() for link in links)
    page.get_by_role("link", name="Results", exact=True).click()
    page.locator("a:has(img)").first.click()
    page.wait_for_selector(".op.violation")
    page.goto((run_dir / "anomalies/index.html").as_uri(), wait_until="commit")
    page.wait_for_selector(".op.violation")


def test_address_restores_the_zoom(page: Any) -> None:
    bar = page.locator(".op.violation")
    original = bar.bounding_box()
    page.keyboard.press("+")
    page.wait_for_url("**/report.html#view=*")
    page.keyboard.press("ArrowLeft")
    zoomed = bar.bounding_box()
    page.click("[data-panel=logs]")
    page.go_back()
    page.reload()
    assert bar.bounding_box() == pytest.approx(zoomed, abs=0.1)
    assert zoomed["width"] > 1.5 * original["width"]
    for view in ("9-1", "0-1e30", "x", "-5"):
        page.goto(f"{page.url.partition('#')[0]}#view={view}")
        page.reload()
        assert bar.bounding_box() == original


def test_keyboard_reaches_the_proof_follows_an_operation_and_keeps_its_focus(page: Any) -> None:
    for key in ("Tab", "Enter", "Tab"):
        page.keyboard.press(key)
    assert page.locator("#proof .cycle button:focus").count() == 1

    page.locator("#states button").first.press("Enter")  # The jump replaces this link.
    assert page.locator("#details:focus").count() == 1

    page.keyboard.press("0")
    page.focus("#list")
    while not get_selection(page).startswith("op-"):
        page.keyboard.press("ArrowUp")
    assert page.is_hidden("#following")
    assert "Follow its messages" in page.inner_text("#details")
    page.keyboard.press("Enter")
    assert page.inner_text(".row.selected .what") in page.inner_text("#followed-op")
    page.press("[data-action=unfollow]", "Enter")  # This hides the button.
    assert page.locator("#details:focus").count() == 1


@pytest.mark.parametrize("alias", ["latest", "stale/latest"])
def test_moved_page_has_a_working_link_and_command_through_latest(
    browser: Browser, run_dir: Path, alias: str
) -> None:
    results = run_dir.parents[1]
    with browser.open(results / alias / "report.html") as page:
        assert f"/{alias}/report.html" in page.url
        assert shlex.split(page.text_content("#command"))[1:] == ["replay", str(run_dir)]
        page.get_by_role("link", name="Results", exact=True).click()
        page.wait_for_url((results / "index.html").as_uri())
    assert browser.errors == []


def test_lock_shows_the_pause_of_its_holder_and_zxids_as_in_the_proof(
    browser: Browser, tmp_path: Path
) -> None:
    plan = load_plan(ROOT / "plans/zookeeper/recipes/lock-no-fencing.yaml")
    directory = run_plan(plan, RunOptions(results_dir=tmp_path)).directory
    assert directory
    with browser.open(directory / "report.html") as page:
        pause = page.locator(".period", has_text="paused for").bounding_box()
        write = page.locator(".op.violation").bounding_box()
        assert (
            write["x"] - 2 <= pause["x"] < pause["x"] + pause["width"] < write["x"] + write["width"]
        )
        assert 0 < pause["y"] - write["y"] < 30
        page.click("#all-messages")
        page.fill("#search", "42949")
        assert page.inner_text("#list") == "No events match."
        page.fill("#search", "zxid=1:")
        assert list_rows(page)
    assert browser.errors == []


def list_arrows(page: Any) -> list[str]:
    """Return the sender, receiver and type of each arrow, with "client" for any process."""
    titles = page.locator(".arrow > title").all_text_contents()
    return [" ".join(re.sub(r"process \d+", "client", title).split()[:4]) for title in titles]


def test_passing_run_opens_on_a_write_down_the_chain(browser: Browser, tmp_path: Path) -> None:
    plan = {
        "system": "craq",
        "workload": "register",
        "nodes": 4,
        "time_limit": "1500ms",
        "recovery_time": "0s",
        "rate": 40,
    }
    result = run_plan(load_plan(plan), RunOptions(results_dir=tmp_path, record=True))
    assert result.directory and result.exit_code == 0
    write_path = [
        "client → n1: Request",
        "n1 → n2: Update",
        "n2 → n3: Update",
        "n3 → n4: Update",
        "n4 → client: Reply",
        "n4 → n3: Ack",
        "n3 → n2: Ack",
        "n2 → n1: Ack",
    ]
    with browser.open(result.directory / "report.html") as page:
        assert sorted(list_arrows(page)) == sorted(write_path)
        assert page.locator(".lane.node").count() == 4
        assert find_layout_problems(page) == []
        page.click("#all-nodes")
        assert page.locator(".lane.node").count() == 9
        page.keyboard.press("ArrowLeft")
        assert sorted(list_arrows(page)) == sorted(write_path)

        page.click("[data-action=unfollow]")
        assert list_arrows(page) == []
        page.locator(".row.selected ~ .kind-op, .now ~ .kind-op", has_text="read").first.click()
        page.reload()
        assert [arrow.split()[-1] for arrow in list_arrows(page)] == ["Request", "Reply"]
    assert browser.errors == []


def test_stall_opens_on_the_stuck_state(browser: Browser, tmp_path: Path) -> None:
    builder = AnomalyBuilder()
    builder.add_op(0, "write", 1, 1 * MS, 90 * MS)
    states = (StateRecord(0, "n1", {"term": "1"}), StateRecord(70 * MS, "n1", {"term": "99"}))
    save_recording(tmp_path, Recording(("n1",), ((0, 90 * MS),), states=states))
    finding = FindingCode.CLUSTER_STALLED.finding(
        "no `write` was served", time_ns=10 * MS, duration_ns=70 * MS, limit_ns=20 * MS
    )
    result = CheckResult(Verdict.INVALID, finding.message, findings=(finding,))
    with browser.open(write_page(tmp_path, builder.build_history(), result)) as page:
        assert page.locator("#states td").all_inner_texts() == ["99"]
        assert "no write was served" in page.inner_text("#headline").lower()
    assert browser.errors == []


def test_pending_operation_has_the_last_states(browser: Browser, tmp_path: Path) -> None:
    history = History([Op(index=0, time=MS, process=0, type="invoke", f="read")])
    steps = (StepRecord(9 * MS, "n1", "timer 'tick' fires"),)
    states = (StateRecord(9 * MS, "n1", {"term": "2"}, 0),)
    save_recording(tmp_path, Recording(("n1",), ((0, 9 * MS),), steps, states=states))
    with browser.open(write_page(tmp_path, history)) as page:
        page.click(".row.kind-op")
        assert "still pending" in page.inner_text("#details")
        assert page.locator("#states td").all_inner_texts() == ["2"]
    assert browser.errors == []


def test_hostile_text_is_only_ever_shown(browser: Browser, tmp_path: Path) -> None:
    text = HOSTILE_TEXT
    builder = AnomalyBuilder()
    builder.add_fault("kill", 1, {"state": "installed", "description": text, "targets": [text]})
    builder.add_op(0, "write", text, 1 * MS, 2 * MS, key=text, node=text)
    builder.add_op(1, "write", "b", 3 * MS, 4 * MS, key=text)
    builder.add_op(2, "read", None, 5 * MS, 6 * MS, result=text, key=text)
    history = builder.build_history()
    texts = (text,)
    recording = Recording(
        nodes=("n1", "__proto__"),
        windows=((0, 6 * MS),),
        steps=(StepRecord(MS, "n1", text, None, None, (), texts, texts, texts, 1, text),),
        messages=(
            MessageRecord("n1", text, text, text, MS, MessageOutcome.DROPPED, None, text, 0),
        ),
        states=(StateRecord(MS, "n1", {text: text, "__proto__": text}, 0),),
        notes=texts,
    )
    save_recording(tmp_path, recording)
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/node.log").write_bytes(text.encode() + b"\xff\x00\x1b[31m\n")
    with browser.open(write_page(tmp_path, history, check(history, "register"))) as page:
        page.fill("#search", "<img")
        rows = list_rows(page)
        assert {row.split("-")[0] for row in rows} == {"fault", "step", "message", "op", "log"}
        for row in rows:
            page.click(f".row[data-event={row}]")
            assert "</script><img" in page.inner_text("#details")
            assert page.locator("img").count() == 0
    assert browser.errors == []


def test_crash_with_truncated_files_opens_on_the_crash(
    browser: Browser, run_dir: Path, tmp_path: Path
) -> None:
    (tmp_path / "recording.json").write_bytes((run_dir / "recording.json").read_bytes()[:999])
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/node.log").write_text("    0.069000 about to pan")
    excerpt = LogExcerpt("n1 crashed", "n1", 70 * MS)
    result = CheckResult(Verdict.INVALID, "n1 crashed", log_excerpts=(excerpt,))
    with browser.open(write_page(tmp_path, stale_read_example()[0], result)) as page:
        assert page.inner_text("#details h2") == "n1 at 0.0700 s"
        assert "about to pan" in page.inner_text("#list")
        assert "recording.json is truncated" in page.inner_text("#omissions")
        assert "The log of n1 is truncated" in page.inner_text("#omissions")
        assert find_layout_problems(page) == []
    assert browser.errors == []


def test_linearization_shows_the_states_of_the_model(browser: Browser, tmp_path: Path) -> None:
    builder = AnomalyBuilder()
    builder.add_op(0, "write", 4, 1 * MS, 2 * MS)
    builder.add_op(1, "write", 7, 3 * MS, 4 * MS)
    builder.add_op(2, "read", None, 5 * MS, 6 * MS, result=4)
    history = builder.build_history()
    with browser.open(write_page(tmp_path, history, check(history, "register")), 390) as page:
        page.get_by_text("Partial linearization 1").click()
        page.get_by_text("Show on the timeline").first.click()
        assert page.locator(".model-state").all_text_contents() == ["nothing", "4", "7"]
        assert "returned 4, but the value is 7" in page.inner_text("#details")
        page.keyboard.press("ArrowLeft")
        assert "Step 2 of the linearization: 4 → 7" in page.inner_text("#details")
    assert browser.errors == []


def test_bystanders_on_the_same_key_surround_the_anomaly(browser: Browser, tmp_path: Path) -> None:
    builder = AnomalyBuilder()
    builder.add_op(0, "write", 4, 1 * MS, 2 * MS, key=1)
    builder.add_op(1, "write", 7, 3 * MS, 8 * MS, key=1)
    builder.add_op(3, "read", None, 4 * MS, 5 * MS, result=4, key=1)
    builder.add_op(4, "write", 9, 4 * MS, 5 * MS, key=2)
    builder.add_op(2, "read", None, 9 * MS, 10 * MS, result=4, key=1)
    builder.add_op(5, "write", 8, 20 * MS, 21 * MS, key=1)
    history = builder.build_history()
    with browser.open(write_page(tmp_path, history, check(history, "register"))) as page:
        (bystander,) = page.locator("#lanes .op:not(.main) title").all_text_contents()
        assert bystander.startswith("process 3: read")
        page.locator("#lanes .op:not(.main)").click()
        assert "process 3" in page.inner_text("#details")
    assert browser.errors == []


def test_page_of_an_empty_history_works(browser: Browser, tmp_path: Path) -> None:
    with browser.open(write_page(tmp_path, History([]))) as page:
        for key in ("ArrowRight", "+", "-", "0"):
            page.keyboard.press(key)
        assert page.inner_text("#list") == "This page has no events."
    assert browser.errors == []


def test_script_is_formatted_and_well_typed() -> None:
    directory = Path(__file__).parent
    if not (shutil.which("npm") and (directory / "node_modules").exists()):
        pytest.skip("Prettier and TypeScript are not installed: run .ci/install")
    command = ["npm", "run", "--offline", "--no-update-notifier", "check"]
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
