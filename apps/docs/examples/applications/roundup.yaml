title: Roundup keeps every issue that it has accepted
description: |
  Users log in with the web form and create issues while the server is killed.
  Install: python3 -m venv .venv && .venv/bin/pip install roundup==2.6.0
system:
  cwd: .
  # `tracker_web` must match the headers that roundup_test.py sends.
  init:
    - - .venv/bin/roundup-admin
      - -i
      - "{data}/tracker"
      - install
      - classic
      - sqlite
      - tracker_web=http://localhost/bugs/,mail_domain=example.com,mail_host=localhost
    - [.venv/bin/roundup-admin, -i, "{data}/tracker", initialise, secret]
  command: [.venv/bin/roundup-server, -n, "{address}", -p, "{client}", "bugs={data}/tracker"]
  run_as_non_root: true  # roundup-server refuses to run as root.
  timeout: 5s
driver: live
nodes: 1
concurrency: 2
rate: 4
time_limit: 12s
workload: {name: "roundup_test:Reporter", ok_on: 302}
nemesis:
  - {fault: kill, interval: 2s}
