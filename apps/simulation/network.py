"""The simulated network: links, ports, the opening and closing of connections, and datagrams.

tcp.py carries the data of established connections.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from weaklink.apps.simulation.host import (
    BoundPort,
    GuestMessage,
    GuestProcess,
    SimulatorCore,
    VirtualHost,
)
from weaklink.apps.simulation.scheduler import SeededScheduler
from weaklink.apps.simulation.tcp import USER_TIMEOUT, ZERO_LINGER, TcpEndpoint, TcpTransport
from weaklink.harness.base.durations import MS, SECOND, US, Nanos
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.runtime.link_rules import LinkFault, LinkFaults, LinkRules, apply_link_faults

if TYPE_CHECKING:
    from weaklink.apps.intercept.repetition import RequestCopy
    from weaklink.apps.intercept.step_tracker import StepTracker
    from weaklink.apps.simulation.host import GuestMessage
    from weaklink.apps.simulation.interception import InterceptedEndpoints

LOOPBACK = "127.0.0.1"
# The minimum latency and the maximum jitter between processes on one host.
LOOPBACK_LATENCY = (20 * US, 40 * US)
# Linux's defaults. Since 6.5, it makes a few more attempts in the first seconds.
FIRST_SYN_RETRY_DELAY = SECOND
CONNECT_TIMEOUT = 127 * SECOND
TIME_WAIT = 60 * SECOND  # How long a port stays reserved after the server closes first.
WINDOW_UPDATE_BYTES = 1 << 16  # The sender is notified after this many bytes have been read.
EPHEMERAL_PORTS = range(32768, 61000)
FIRST_ALIAS_PORT = EPHEMERAL_PORTS.stop
STREAM = "stream"
DATAGRAM = "datagram"
SIMULATOR_PID = -1  # Holds the connections on which requests are repeated.


class SocketNetwork(LinkFaults):
    """All simulated connections and ports, and the link faults between hosts."""

    def __init__(
        self, simulator: SimulatorCore, scheduler: SeededScheduler, latency: Nanos, jitter: Nanos
    ) -> None:
        super().__init__()
        self._simulator = simulator
        self._scheduler = scheduler
        self._latency = latency
        self._jitter = jitter
        self._endpoints: dict[int, TcpEndpoint] = {}
        # By port: the host that 127.0.0.1 leads to if the sender has not bound that port itself.
        self.loopback_routes: dict[Any, VirtualHost] = {}
        self._ephemeral_routes: dict[int, VirtualHost] = {}  # The same for ephemeral ports.
        # By borrowing host and port: the host on which that port is bound instead.
        self.lent_ports: dict[tuple[VirtualHost, int], VirtualHost] = {}
        self._unix_ports: dict[str | bytes, int] = {}
        self._last_datagram_arrival: dict[tuple[VirtualHost, VirtualHost], Nanos] = {}
        self._last_ephemeral_port = EPHEMERAL_PORTS.stop
        # If set, new connections are intercepted. From the clients' host, that applies only to
        # those that use a port from `alias_port`.
        self.steps: StepTracker | None = None
        self._intercepted: dict[TcpEndpoint, InterceptedEndpoints] = {}
        self._reencrypted: set[int] = set()  # The endpoints whose data an interceptor encrypts.
        self._aliased_ports: dict[int, int] = {}  # By alias.
        self._last_copy_id = 0  # Processes choose positive endpoint IDs.
        self.tcp = TcpTransport(simulator, scheduler, self)
        self.connected_hosts: set[str] = set()  # Those that have connected to another host.
        self.handlers: dict[str, Callable[..., Any]] = {
            "accept": self._accept,
            "bind": self._bind,
            "close": self._close,
            "connect": self._connect,
            "data": self._send_data,
            "free": self._release_port,
            "hold end": self._inherit_endpoint,
            "hold port": self._inherit_port,
            "listen": self._listen,
            "packet": self._send_datagram,
            "port": self._allocate_port,
            "shut": self._shutdown,
            "site": self._set_call_site,
            "socket option": self._set_option,
            "took": self._acknowledge_read,
        }

    # Links

    def _base_delay(self, source: VirtualHost, target: VirtualHost, actor: Hashable) -> Nanos:
        """Choose the delay of one message between two hosts, before link faults apply.

        `actor` identifies the connection, which the scheduler may slow down to expose races.
        """
        latency, jitter = LOOPBACK_LATENCY if source is target else (self._latency, self._jitter)
        delay = self._scheduler.step_delay(
            actor, lambda: f"a message from {source.name} to {target.name}"
        )
        return (
            latency
            + delay
            + self._scheduler.choose_jitter(f"delay {source.name} {target.name}", jitter)
        )

    def _fault_random(self, source: VirtualHost, target: VirtualHost) -> Callable[[], float]:
        return partial(self._scheduler.choose_fraction, f"fault {source.name} {target.name}")

    def choose_transit(self, receiver: TcpEndpoint) -> tuple[Nanos, bool]:
        """Choose the delay of a segment to `receiver`, and whether random loss affects it."""
        source = receiver.peer.host
        target = receiver.host
        delay = self._base_delay(source, target, receiver.endpoint_id)
        faults = [
            fault
            for fault in self.rules_between(source, target).shaping_faults
            if not _drops_everything(fault)
        ]
        delay, copies, _ = apply_link_faults(faults, delay, self._fault_random(source, target))
        return delay, not copies

    def rules_between(self, source: VirtualHost, target: VirtualHost) -> LinkRules:
        """Return the active faults on the link from `source` to `target`."""
        return self.rules_for(source.name, target.name)

    def is_unreachable(self, source: VirtualHost, target: VirtualHost) -> bool:
        """Return whether a packet from `source` to `target` is lost, and count it if so.

        It is lost if a fault drops all traffic on that link, or if `target` is down.
        """
        rules = self.rules_between(source, target)
        if rules.is_healthy:
            return not target.is_up
        if rules.drop_faults:
            rules.count_dropped()
        for fault in filter(_drops_everything, rules.shaping_faults):
            fault.lost += 1
            return True
        return bool(rules.drop_faults) or not target.is_up

    def _resolve_host(
        self, source: VirtualHost, kind: str, address: str, port: Any
    ) -> VirtualHost | None:
        """Return the simulated host that receives packets for `address` and `port`, or None.

        `source` is the sending host, and `kind` is STREAM or DATAGRAM. The address 127.0.0.1 means
        `source` if `source` has bound the port. Otherwise it means the host to which that port is
        assigned, if there is one.
        """
        if address == LOOPBACK:
            if (kind, port) in source.ports:
                return source
            return self.loopback_routes.get(port) or self._ephemeral_routes.get(port, source)
        return next(
            (host for host in self._simulator.hosts.values() if host.address == address), None
        )

    # Request-level faults

    def alias_port(self, port: int) -> int:
        """Return a new TCP port that leads to the same listener as `port`."""
        alias = FIRST_ALIAS_PORT + len(self._aliased_ports)
        self._aliased_ports[alias] = port
        return alias

    def _intercept(self, client: TcpEndpoint, tracker: StepTracker) -> None:
        from weaklink.apps.simulation.interception import InterceptedEndpoints

        random = self._fault_random(client.host, client.peer.host)
        self._intercepted[client] = self._intercepted[client.peer] = InterceptedEndpoints(
            client, tracker, self._simulator, self.tcp, random, self._send_copy
        )

    def mask_ciphertext(self, events: Sequence[Any]) -> list[Any]:
        """Replace the data that an interceptor has encrypted, with unseeded keys, by its length."""
        if not self._reencrypted:
            return list(events)

        masked = []
        for event in events:
            match event:
                case ("data", endpoint_id, data) if endpoint_id in self._reencrypted:
                    masked.append(("data", endpoint_id, len(data)))
                case _:
                    masked.append(event)
        return masked

    def _send_copy(self, original: TcpEndpoint, copy: RequestCopy) -> Callable[[], None]:
        """Implement `RepetitionPort.send_copy` with a connection that no process holds."""
        self._last_copy_id -= 2  # The IDs of a connection's two ends differ in the lowest bit.
        local = original.address[0], self._allocate_host_port(original.host)
        client = TcpEndpoint(self._last_copy_id, original.host, local)
        server = TcpEndpoint(client.endpoint_id ^ 1, original.peer.host, original.peer.address)
        if original.endpoint_id in self._reencrypted:
            self._reencrypted.add(server.endpoint_id)

        def on_event(event: GuestMessage) -> None:
            if not client.holders:
                return
            if event[0] == "open":
                self.tcp.send_to(server, ("data", server.endpoint_id, copy.on_connect()))
            elif event[0] == "data":
                self.tcp.send_to(server, ("taken", server.endpoint_id, len(event[2])))
                if (data := copy.on_data(event[2])) and client.holders:
                    self.tcp.send_to(server, ("data", server.endpoint_id, data))
            elif event[0] in ("over", "fail"):
                copy.on_data(b"")

        def close() -> None:
            if client.holders:
                client.holders.clear()
                client.is_write_closed = True
                self.tcp.send_to(server, ("over", server.endpoint_id, True))
                self._discard_if_unused(client)

        client.on_event = on_event
        self._open_connection(client, server, SIMULATOR_PID)
        return close

    def _set_call_site(self, process: GuestProcess, endpoint_id: int, site: str) -> None:
        """Record the line of code that sends the next data from one end of a connection."""
        endpoint = self._endpoints[endpoint_id]
        if endpoint.is_client and endpoint in self._intercepted:
            self._intercepted[endpoint].interceptor.site = site

    # Ports

    def _allocate_port(self, process: GuestProcess) -> int:
        return self._allocate_host_port(process.host)

    def _allocate_host_port(self, host: VirtualHost) -> int:
        """Allocate an ephemeral port. It is unique across hosts, so 127.0.0.1 can route to it."""
        while True:
            self._last_ephemeral_port = (
                self._last_ephemeral_port + 1
                if self._last_ephemeral_port + 1 in EPHEMERAL_PORTS
                else EPHEMERAL_PORTS.start
            )
            if (
                self._last_ephemeral_port not in self.loopback_routes
                and (STREAM, self._last_ephemeral_port) not in host.ports
            ):
                self._ephemeral_routes[self._last_ephemeral_port] = host
                return self._last_ephemeral_port

    def find_port_owner(self, port: int) -> str | None:
        """Return the name of the host to which an ephemeral port was last allocated, or None."""
        host = self._ephemeral_routes.get(port)
        return host.name if host else None

    def _binding_host(self, process: GuestProcess, port: int) -> VirtualHost:
        return self.lent_ports.get((process.host, port), process.host)

    def _port_number(self, port: int | str | bytes) -> int:
        """Return a port unchanged, or a stable negative number for a Unix socket path.

        The paths themselves may differ between runs.
        """
        if isinstance(port, int):
            return port
        return self._unix_ports.setdefault(port, -1 - len(self._unix_ports))

    def _bind(
        self, process: GuestProcess, kind: str, port: Any, reuse_addr: bool, reuse_port: bool
    ) -> Any:
        """Bind a STREAM or DATAGRAM port (0 for any) for a process.

        Returns:
            The port's number, or None if it is in use.
        """
        port = self._port_number(port) or self._allocate_port(process)
        host = self._binding_host(process, port)
        bound = host.ports.get((kind, port))
        if bound is None:
            until, did_reuse = host.time_wait.get(port, (0, True))
            if kind == STREAM and until > self._simulator.now and not (reuse_addr and did_reuse):
                return None
            host.ports[kind, port] = BoundPort(process.sim_pid, reuse_addr, reuse_port)
        elif (bound.reuse_port and reuse_port) or (
            bound.reuse_addr and reuse_addr and bound.backlog is None
        ):
            bound.holders.append(process.sim_pid)
        else:
            return None
        return port

    def _release_port(self, process: GuestProcess, kind: str, port: Any) -> None:
        """Record that `process` no longer holds a bound port.

        Forked processes can share a port. When the last of them releases the port, it is freed, and
        connections that were not yet accepted are reset.
        """
        host = self._binding_host(process, port)
        bound = host.ports[kind, port]
        bound.holders.remove(process.sim_pid)
        if not bound.holders:
            del host.ports[kind, port]
            for endpoint in bound.accept_queue:
                endpoint.awaits_accept = False
                self.tcp.abort(endpoint)
                self._discard_if_unused(endpoint)

    def _listen(self, process: GuestProcess, port: Any, backlog: int) -> None:
        self._binding_host(process, port).ports[STREAM, port].backlog = backlog

    def _inherit_port(self, process: GuestProcess, child: int, kind: str, port: Any) -> None:
        self._binding_host(process, port).ports[kind, port].holders.append(child)

    # Connections

    def _connect(self, process: GuestProcess, endpoint_id: int, local: Any, target: Any) -> None:
        """Begin a TCP connection from the address `local` to `target`, both `(IP, port)`.

        `endpoint_id` identifies the client's end of the new connection.
        """
        address = target[0]
        port = self._port_number(target[1])
        is_alias = port in self._aliased_ports
        port = self._aliased_ports.get(port, port)
        host = self._resolve_host(process.host, STREAM, address, port)
        target_host = host or VirtualHost(address, address)
        if host is None:
            target_host.is_up = False

        client = TcpEndpoint(endpoint_id, process.host, tuple(local))
        server = TcpEndpoint(endpoint_id ^ 1, target_host, (address, port))
        self._open_connection(client, server, process.sim_pid)

        is_exempt = target_host is process.host or (process.host.name == CLIENTS and not is_alias)
        if self.steps is not None and not is_exempt:
            self._intercept(client, self.steps)

    def _open_connection(self, client: TcpEndpoint, server: TcpEndpoint, holder: int) -> None:
        client.peer = server
        server.peer = client
        client.is_client = True
        client.holders.add(holder)
        self._endpoints[client.endpoint_id] = client
        self._endpoints[server.endpoint_id] = server
        delay, is_lost = self.choose_transit(server)
        self._simulator.call_at(self._simulator.now + delay, self._on_syn, client, 0, is_lost)

    def _retry_syn(self, endpoint: TcpEndpoint, elapsed: Nanos) -> None:
        if elapsed >= _get_connect_timeout(endpoint):
            self.tcp.time_out(endpoint)
        elif endpoint.holders:
            self._on_syn(endpoint, elapsed, self.choose_transit(endpoint.peer)[1])

    def _on_syn(self, endpoint: TcpEndpoint, elapsed: Nanos, is_lost: bool) -> None:
        """Attempt a connection. Retry later if the SYN is lost or the accept queue is full.

        `elapsed` is the time since the first attempt.
        """
        if not endpoint.holders:
            return

        source = endpoint.host
        target = endpoint.peer.host
        port = endpoint.peer.address[1]
        bound = target.ports.get((STREAM, port))
        is_full = (
            bound is not None
            and bound.backlog is not None
            and len(bound.accept_queue) > bound.backlog
        )
        is_cut = self.is_unreachable(source, target) or self.is_unreachable(target, source)
        if is_lost or is_cut or is_full:
            delay = min(elapsed + FIRST_SYN_RETRY_DELAY, _get_connect_timeout(endpoint) - elapsed)
            when = self._simulator.now + delay
            self._simulator.call_at(when, self._retry_syn, endpoint, elapsed + delay)
            return

        steps = self.steps if endpoint in self._intercepted else None
        if bound is None or bound.backlog is None or (steps and steps.is_refusing(target.name)):
            self.tcp.send_to(endpoint, ("fail", endpoint.endpoint_id, errno.ECONNREFUSED))
            return

        if target is not source:
            self.connected_hosts.add(source.name)
        endpoint.peer.awaits_accept = True
        endpoint.peer.listener = bound
        bound.accept_queue.append(endpoint.peer)
        self.tcp.establish(endpoint)
        if steps:
            link = source.name, target.name
            steps.add_connection(self._intercepted[endpoint].interceptor, link)
        for sim_pid in sorted(set(bound.holders)):
            if process := self._simulator.processes.get(sim_pid):
                self._simulator.deliver(process, [("knock", port)])

    def _accept(self, process: GuestProcess, port: Any) -> tuple[int, Any] | None:
        """Accept a queued connection, and return its endpoint ID and peer address, or None."""
        bound = self._binding_host(process, port).ports[STREAM, port]
        if not bound.accept_queue:
            return None
        endpoint = bound.accept_queue.popleft()
        endpoint.awaits_accept = False
        endpoint.holders.add(process.sim_pid)
        self._simulator.call_at(self._simulator.now, self.tcp.wake_holders, endpoint)
        return endpoint.endpoint_id, endpoint.peer.address

    def _inherit_endpoint(self, process: GuestProcess, child: int, endpoint_id: int) -> None:
        self._endpoints[endpoint_id].holders.add(child)

    def _set_option(
        self, process: GuestProcess, endpoint_id: int, level: int, name: int, value: int
    ) -> None:
        self.tcp.set_option(self._endpoints[endpoint_id], (level, name), value)

    def _send_data(self, process: GuestProcess, endpoint_id: int, data: bytes) -> None:
        """Send data from one end of a TCP connection to the other."""
        endpoint = self._endpoints[endpoint_id]
        if endpoint not in self._intercepted:
            self.tcp.send_to(endpoint.peer, ("data", endpoint_id ^ 1, data))
        elif data:
            if endpoint.is_client:
                self._intercepted[endpoint].interceptor.sender_handle = process.sim_pid
            self._intercepted[endpoint].send(endpoint, data)
            if self._intercepted[endpoint].interceptor.tls:
                self._reencrypted |= {endpoint_id, endpoint_id ^ 1}

    def _acknowledge_read(self, process: GuestProcess, endpoint_id: int, size: int) -> None:
        """Record that a process has read `size` bytes, and send a window update if one is due."""
        endpoint = self._endpoints[endpoint_id]
        endpoint.unread_bytes -= size
        endpoint.unacked_bytes += size
        if endpoint.unacked_bytes >= WINDOW_UPDATE_BYTES:
            self.tcp.send_to(endpoint.peer, ("taken", endpoint_id ^ 1, endpoint.unacked_bytes))
            endpoint.unacked_bytes = 0

    def _shutdown(self, process: GuestProcess, endpoint_id: int, is_closed: bool = False) -> None:
        """Shut down writing on a TCP connection, so that the peer receives EOF.

        `is_closed` is true if the socket is being closed completely.
        """
        endpoint = self._endpoints[endpoint_id]
        if not endpoint.is_write_closed:
            endpoint.is_write_closed = True
            if endpoint.listener is not None and not endpoint.peer.is_write_closed:
                endpoint.host.time_wait[endpoint.address[1]] = (
                    self._simulator.now + TIME_WAIT,
                    endpoint.listener.reuse_addr,
                )
            if endpoint not in self._intercepted:
                self.tcp.send_to(endpoint.peer, ("over", endpoint_id ^ 1, is_closed))
            else:
                self._intercepted[endpoint].send(endpoint, b"")

    def _close(self, process: GuestProcess, endpoint_id: int, is_reset: bool = False) -> None:
        """Close `process`'s handle on one end of a TCP connection.

        Several processes may share that end, and the peer is notified only when the last of them
        closes it. The peer gets a reset if data is unread, SO_LINGER is zero, or `is_reset` is
        true. Otherwise the peer gets EOF.
        """
        endpoint = self._endpoints[endpoint_id]
        endpoint.holders.discard(process.sim_pid)
        if endpoint.holders:
            return
        if endpoint.unread_bytes or endpoint.options[ZERO_LINGER] or is_reset:
            self.tcp.abort(endpoint)
        else:
            self._shutdown(process, endpoint_id, True)
        self._discard_if_unused(endpoint)

    def _discard_if_unused(self, endpoint: TcpEndpoint) -> None:
        """Forget a connection if no process holds either endpoint."""
        if not (endpoint.holders or endpoint.peer.holders or endpoint.peer.awaits_accept):
            del self._endpoints[endpoint.endpoint_id], self._endpoints[endpoint.peer.endpoint_id]
            if self.steps and endpoint in self._intercepted:
                self.steps.remove_connection(self._intercepted[endpoint].interceptor)
                del self._intercepted[endpoint], self._intercepted[endpoint.peer]

    def close_process_sockets(self, process: GuestProcess) -> None:
        """Close all ports and connections of a process that has exited."""
        lenders = (host for (owner, _), host in self.lent_ports.items() if owner is process.host)
        ports = [item for host in (process.host, *lenders) for item in host.ports.items()]
        for (kind, port), bound in ports:
            for _ in range(bound.holders.count(process.sim_pid)):
                self._release_port(process, kind, port)

        held = [
            endpoint for endpoint in self._endpoints.values() if process.sim_pid in endpoint.holders
        ]
        for endpoint in held:
            self._close(process, endpoint.endpoint_id)

    # Datagrams

    def _send_datagram(self, process: GuestProcess, port: int, target: Any, data: bytes) -> None:
        """Send a UDP datagram from the local `port` to `target`, an `(IP, port)` pair."""
        address, target_port = target
        sender = process.host
        if address == "<broadcast>" or address.endswith(".255"):
            hosts = list(self._simulator.hosts.values())
        else:
            receiver = self._resolve_host(sender, DATAGRAM, address, target_port)
            hosts = [] if receiver is None else [receiver]

        source = (LOOPBACK if address == LOOPBACK else sender.address), port
        for host in hosts:
            is_reply = target_port in EPHEMERAL_PORTS
            if self.steps and host is not sender and not is_reply:
                self.steps.traffic.add_datagram((sender.name, host.name), target_port, data)
            if self.is_unreachable(sender, host):
                continue

            when = self._simulator.now + self._base_delay(sender, host, (sender, host))
            faults = self.rules_between(sender, host).shaping_faults
            when, copies, may_reorder = apply_link_faults(
                faults, when, self._fault_random(sender, host)
            )
            if copies and not may_reorder:  # Datagrams stay in order unless a fault reorders them.
                when = self._last_datagram_arrival[sender, host] = max(
                    when, self._last_datagram_arrival.get((sender, host), 0)
                )
            for delay in copies:
                event = "packet", target_port, source, data
                self._simulator.call_at(when + delay, self._deliver_datagram, sender, host, event)

    def _deliver_datagram(
        self, source: VirtualHost, host: VirtualHost, event: GuestMessage
    ) -> None:
        """Deliver a UDP datagram that has reached `host`, or report its port as unreachable."""
        if self.is_unreachable(source, host):
            return

        _, target_port, source_address, _ = event
        bound = host.ports.get((DATAGRAM, target_port))
        if bound is None:  # Report "port unreachable" to the sender.
            source_port = source_address[1]
            event = ("unheard", source_port, target_port)
            bound = source.ports.get((DATAGRAM, source_port))
        if bound is None:
            return

        for sim_pid in sorted(set(bound.holders)):
            if process := self._simulator.processes.get(sim_pid):
                self._simulator.deliver(process, [event])


def _get_connect_timeout(endpoint: TcpEndpoint) -> Nanos:
    return min(endpoint.options[USER_TIMEOUT] * MS or CONNECT_TIMEOUT, CONNECT_TIMEOUT)


def _drops_everything(fault: LinkFault) -> bool:
    """Return whether the fault has 100% loss, and so acts as a partition."""
    return bool(getattr(fault.action, "loss", 0) >= 1)
