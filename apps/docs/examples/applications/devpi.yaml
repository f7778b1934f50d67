title: devpi-server keeps every release that it has accepted
description: |
  Users log in and upload releases while the server is killed.
  Install: python3 -m venv .venv && .venv/bin/pip install devpi-server==6.22.0
system:
  cwd: .
  # Without the PyPI mirror, the server needs no network.
  init: [.venv/bin/devpi-init, --serverdir, "{data}", --no-root-pypi, --root-passwd, secret]
  command: [.venv/bin/devpi-server, --serverdir, "{data}", --host, "{address}", --port, "{client}"]
  healthcheck: {get: /+api}
  timeout: 3s
driver: live
nodes: 1
concurrency: 2
rate: 4  # The property downloads every release, which is slow.
time_limit: 25s  # A restart takes several seconds.
workload: devpi_test:Publisher
nemesis:
  - {fault: kill, interval: 2s}
