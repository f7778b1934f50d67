"""What holds of every foreign database, without one at hand."""

from __future__ import annotations

import asyncio
import sys
from importlib.util import find_spec, module_from_spec
from types import SimpleNamespace
from typing import Any

import pytest

from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.history.op import invoke
from weaklink.systems import DATABASES
from weaklink.systems.external.nats import NatsClient
from weaklink.systems.external.rabbitmq import outcome
from weaklink.systems.external.redis import definite


@pytest.mark.parametrize(
    "name", sorted({*DATABASES} - {"program", "services"})
)  # which needs no more
def test_system_is_built_without_its_library_so_that_the_run_can_say_what_to_install(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    module, _, factory = DATABASES[name].partition(":")
    for library in ("kazoo", "redis", "nats", "aio_pika", "asyncpg", "asyncmy"):
        monkeypatch.setitem(sys.modules, library, None)  # an import of it fails
    spec = find_spec(module)
    assert spec is not None and spec.loader is not None
    fresh = module_from_spec(spec)
    spec.loader.exec_module(fresh)
    assert getattr(fresh, factory)(nodes=3).nodes == ("n1", "n2", "n3")


def test_write_that_a_replica_of_redis_refuses_was_certainly_not_done() -> None:
    exceptions = pytest.importorskip("redis.exceptions")
    refused = exceptions.ReadOnlyError("You can't write against a read only replica.")
    assert definite(refused) == "not-leader"
    assert definite(exceptions.ResponseError("NOREPLICAS Not enough good replicas")) == "refused"
    assert definite(exceptions.ResponseError("ERR syntax error")) is None


@pytest.mark.parametrize(
    ("error", "add", "elements"),
    [
        ("js.errors.NoStreamResponseError", "fail", "fail"),  # nobody was there to take it
        ("errors.TimeoutError", "info", "fail"),
        ("errors.ConnectionClosedError", "info", "fail"),
        ("js.errors.ServiceUnavailableError", "info", "fail"),
        ("js.errors.NotFoundError", "info", "ok"),  # the stream is gone, with all that was in it
    ],
)
def test_message_that_nats_does_not_acknowledge_may_be_there(
    error: str, add: str, elements: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    module, _, name = error.rpartition(".")
    raised = getattr(pytest.importorskip(f"nats.{module}"), name)
    monkeypatch.setattr("weaklink.systems.external.nats.AGAIN", ())

    async def refuse(*_: Any, **__: Any) -> Any:
        raise raised

    stream = SimpleNamespace(publish=refuse, stream_info=refuse)
    connection = SimpleNamespace(is_connected=True, jetstream=lambda timeout: stream)
    client = NatsClient(NodeAddress("n1", "127.0.0.1", {"client": 1}), connection, 1.0)
    done = [asyncio.run(client.invoke(invoke(f, 1, key=1))) for f in ("add", "elements")]
    assert [op.type for op in done] == [add, elements]


def test_message_that_rabbitmq_does_not_confirm_may_be_in_the_queue_unless_it_comes_back() -> None:
    exceptions = pytest.importorskip("aio_pika.exceptions")
    frames = pytest.importorskip("pamqp.commands").Basic

    def came(error: BaseException) -> tuple[str, str]:
        done = outcome(invoke("enqueue", 1, key=1), error)
        return done.type, done.error[0]

    returned = frames.Return(312, "NO_ROUTE", "", "q1")
    back = exceptions.PublishError(SimpleNamespace(delivery=returned), returned)
    assert came(back) == ("fail", "refused")
    assert came(exceptions.DeliveryError(None, frames.Nack(1))) == ("info", "refused")
    assert came(exceptions.ChannelInvalidStateError("closed")) == ("info", "connection-lost")
    assert came(ConnectionResetError()) == ("info", "connection-lost")
