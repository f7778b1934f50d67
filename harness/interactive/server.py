"""The server process of a cluster. It stops the cluster and exits when its test disconnects."""

from __future__ import annotations

import os
import queue
import signal
import threading
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import NoReturn

from msgspec.structs import replace

from weaklink.harness.base.errors import WeaklinkError, describe_exception
from weaklink.harness.build.driver_providers import DRIVER_PROVIDERS
from weaklink.harness.build.packages import RunPackages
from weaklink.harness.interactive.frontend_session import open_frontend_session
from weaklink.harness.interactive.gateway import Gateway
from weaklink.harness.interactive.protocol import (
    START_CALL_ID,
    ClusterSetup,
    SessionInput,
    SessionReply,
    SupportsClusterSessions,
)
from weaklink.harness.interactive.session import BaseClusterSession, build_config, open_session
from weaklink.harness.interfaces.driver import select_driver
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import all_node_ids

PARENT_POLL_INTERVAL_S = 0.5


def serve(control: Connection, test_pid: int) -> None:
    """Start the cluster that the test describes on `control`, and serve the test's calls."""
    inbox: queue.SimpleQueue[SessionInput] = queue.SimpleQueue()

    def reply(message: SessionReply) -> None:
        with suppress(OSError):  # The test has disconnected.
            control.send(message)

    signal.signal(signal.SIGTERM, _interrupt_once)
    try:
        setup: ClusterSetup = control.recv()
        threading.Thread(target=_read_calls, args=(control, test_pid, inbox), daemon=True).start()
        config = build_config(setup)
        system = config.system
        RunPackages([system]).activate()
        if not isinstance(system, ExternalSystem):
            with open_frontend_session(config, reply) as frontend_session:
                _forward_input(inbox, frontend_session)
        ports = {node: system.service_of(node).node_settings.ports for node in all_node_ids(system)}
        gateway = Gateway(ports, inbox.put, reply)
        threading.Thread(target=gateway.loop.run_forever, daemon=True).start()
        setup = replace(setup, addresses=gateway.addresses)
        if provider := DRIVER_PROVIDERS.get(select_driver(setup.plan.driver, system)):
            assert isinstance(provider, SupportsClusterSessions)
            provider.serve_cluster(setup, inbox, gateway.post)
            return
        with open_session(build_config(setup), setup, gateway.post) as session:
            _forward_input(inbox, session)
    except KeyboardInterrupt:
        return
    except WeaklinkError as error:
        reply(SessionReply(START_CALL_ID, error))
    except Exception as error:
        reply(SessionReply(START_CALL_ID, WeaklinkError.from_info(describe_exception(error))))
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)


def _forward_input(inbox: queue.SimpleQueue[SessionInput], session: BaseClusterSession) -> NoReturn:
    while True:
        session.blocking.call_soon(session.handle, inbox.get())


def _interrupt_once(*_: object) -> NoReturn:
    """Raise KeyboardInterrupt, and ignore later signals so that the cleanup finishes."""
    signal.signal(signal.SIGTERM, lambda *_: None)
    raise KeyboardInterrupt


def _read_calls(control: Connection, test_pid: int, inbox: queue.SimpleQueue[SessionInput]) -> None:
    """Queue the test's calls until it disconnects or dies, and then interrupt the main thread."""
    with suppress(EOFError, OSError):
        while os.getppid() == test_pid:  # A fork of the test could keep the connection open.
            if control.poll(PARENT_POLL_INTERVAL_S):
                inbox.put(control.recv())
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
