"""The MongoDB decoder against a real server, with PyMongo and the Node.js driver."""

import contextlib
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from apps.tests.support.conversations import Transcript, decoding_proxy
from tests.support.live.sql_servers import wait_until
from weaklink.apps.intercept.protocols.decoder import Request
from weaklink.harness.drivers.live.platforms.port_reservation import find_free_ports
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.mongodb.server import MongoSystem

pytestmark = [
    pytest.mark.live,
    pytest.mark.needs("system: mongodb"),
    pytest.mark.xdist_group("mongodb"),  # Start the server only once.
]
URL = "mongodb://127.0.0.1:{}/shop?directConnection=true&appName=shop&heartbeatFrequencyMS=500"


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    (directory := tmp_path_factory.mktemp("mongodb")).joinpath("data").mkdir()
    node = NodeAddress("n1", "127.0.0.1", {"client": find_free_ports("127.0.0.1", 1)[0]})
    launch = (system := MongoSystem()).launch(node, {"n1": node}, str(directory))
    for name, text in launch.files.items():
        (directory / name).write_text(text)
    log = directory / "node.log"
    with log.open("w") as out, subprocess.Popen(launch.argv, cwd=directory, stdout=out) as server:
        try:
            while "Waiting for connections" not in log.read_text():
                assert server.poll() is None, log.read_text()
                time.sleep(0.01)
            with MongoClient[Any](system.url(node)) as client:
                assert client.admin.command("hello")["isWritablePrimary"], "it answered too early"
            yield node.ports["client"]
        finally:
            server.kill()


@pytest.fixture
def db(port: int) -> Iterator[Any]:
    with MongoClient[Any]("127.0.0.1", port, directConnection=True) as client:
        while not client.admin.command("hello")["isWritablePrimary"]:
            with contextlib.suppress(PyMongoError):
                client.admin.command("replSetFreeze", 0)
            time.sleep(0.1)
        client.drop_database("shop")
        for name in ("drafts", "orders"):
            client.shop.create_collection(name)
        yield client.shop


def use_pymongo(url: str, admin_url: str = "") -> list[Any]:
    """Open two transactions, optionally depose the primary, and return the errors that follow."""

    def attempt(action: Callable[[], object]) -> object:
        try:
            action()
        except PyMongoError as error:
            details = getattr(error, "details", {})
            return [type(error).__name__, details.get("code"), sorted(error._error_labels)]
        return None

    # PyMongo stops retrying writes at a moment that depends on its monitor.
    client = MongoClient[Any](url, retryWrites=False)
    with client, client.start_session() as a, client.start_session() as b:
        for session in (a, b):
            session.start_transaction()
            client.shop.drafts.insert_one({}, session=session)
        if admin_url:
            with MongoClient[Any](admin_url) as other:
                other.admin.command(
                    "replSetStepDown", 600, force=True, secondaryCatchUpPeriodSecs=0
                )
        orders = client.shop.orders
        return [
            attempt(lambda: orders.insert_one({}, session=a)),
            attempt(b.commit_transaction),
            attempt(lambda: orders.insert_many([{}, {}])),
            attempt(lambda: orders.update_many({}, {"$set": {"paid": True}})),
            attempt(lambda: list(orders.find().batch_size(1))),
            attempt(lambda: orders.find_one_and_delete({})),
        ]


@pytest.fixture(params=["pymongo", "node"])
def use_client(request: pytest.FixtureRequest, run_node: Callable[..., Any]) -> Callable[..., Any]:
    return use_pymongo if request.param == "pymongo" else partial(run_node, "mongodb_client.js")


def describe_state(db: Any) -> list[int]:
    transactions = db.command("serverStatus")["transactions"]["currentOpen"]
    return [transactions, db.drafts.count_documents({}), db.orders.count_documents({})]


def test_labels_agree_with_the_profiler(db: Any, port: int, use_client: Callable[..., Any]) -> None:
    db.command("profile", 2)
    with decoding_proxy(port) as (proxy, transcripts):
        assert not any(use_client(URL.format(proxy)))
    db.command("profile", 0)
    logged = ["commitTransaction of insert drafts"]  # It runs in another database.
    for entry in db.system.profile.find({"appName": "shop"}):
        name = "update" if entry["op"] == "update" else next(iter(entry["command"]))
        logged.append(f"{name} {entry['ns'].removeprefix('shop.')}")

    requests = [
        event for transcript in transcripts for event in transcript.events if event[0] == "request"
    ]
    assert sorted(str(label) for _, label, kind in requests if kind != "setup") == sorted(logged)


def test_injected_error_equals_that_of_a_deposed_primary(
    db: Any, port: int, use_client: Callable[..., Any]
) -> None:
    def choose(request: Request) -> str:
        return "read-only" if request.errors and request.label != "insert drafts" else ""

    with decoding_proxy(port, choose) as (proxy, _):
        injected = use_client(URL.format(proxy))
    assert describe_state(db) == [0, 0, 0]
    assert injected == use_client(URL.format(port), URL.format(port))
    assert describe_state(db) == [0, 0, 0]


@pytest.mark.parametrize("label", ["insert drafts", "insert orders", "commitTransaction"])
def test_driver_repeats_a_transaction_after_one_error(db: Any, port: int, label: str) -> None:
    once = iter(["read-only"])
    attempts = []

    def choose(request: Request) -> str:
        return next(once, "") if request.label.startswith(label) else ""

    def write(session: Any) -> None:
        attempts.append(session)
        for name in ("drafts", "orders"):
            session.client.shop[name].insert_one({}, session=session)

    with decoding_proxy(port, choose) as (proxy, _), MongoClient[Any](URL.format(proxy)) as client:
        client.start_session().with_transaction(write)
    assert (len(attempts), describe_state(db)) == (2, [0, 1, 1])


def test_driver_sees_a_secondary_during_a_persistent_error(
    db: Any, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def describe_role(client: Any) -> object:
        hello = client.admin.command("hello")
        return sorted(hello), hello["isWritablePrimary"], hello["secondary"]

    with decoding_proxy(port) as (proxy, _), MongoClient[Any](URL.format(proxy)) as client:
        assert client.is_primary
        with monkeypatch.context() as patch:
            patch.setattr(Transcript, "persistent_error", "read-only")
            wait_until(lambda: not client.is_primary)
            injected = describe_role(client)
        wait_until(lambda: client.is_primary)
    db.client.admin.command("replSetStepDown", 600, force=True, secondaryCatchUpPeriodSecs=0)
    assert injected == describe_role(db.client)
