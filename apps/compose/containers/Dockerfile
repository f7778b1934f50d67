# Weaklink's helper containers, for an engine that cannot mount the client's programs.
# Weaklink builds this on first use. WEAKLINK_BASE_IMAGE selects another base with Python 3.11 or
# later. If that also has nft, iptables and msgspec, the build needs no network.
ARG BASE_IMAGE=python:3.13-slim
FROM ${BASE_IMAGE}
USER 0
RUN (command -v nft && command -v iptables) || (apt-get update \
    && apt-get install --yes --no-install-recommends nftables iptables netbase \
    && rm -rf /var/lib/apt/lists/*)
RUN python3 -c "import msgspec" 2>/dev/null || python3 -m pip install --no-cache-dir "msgspec<1"
COPY weaklink /opt/weaklink/weaklink
ENV PYTHONPATH=/opt/weaklink PYTHONDONTWRITEBYTECODE=
# This also caches the bytecode, which the official images omit.
RUN python3 -c "import weaklink.apps.compose.containers.helper_server, \
weaklink.harness.drivers.live.links.nfqueue_main, weaklink.harness.drivers.live.processes.process_tree"
