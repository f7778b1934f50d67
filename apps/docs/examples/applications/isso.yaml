title: Isso keeps every comment that it has accepted
description: |
  Visitors post comments while the server is killed.
  Install: python3 -m venv .venv && .venv/bin/pip install isso==0.14.0
system:
  cwd: .
  command: [.venv/bin/isso, -c, isso.cfg, run]
  files:
    # The guard is Isso's rate limit, which would reject most comments.
    isso.cfg: |
      [general]
      dbpath = {data}/comments.db
      host = http://{address}:{client}/
      [server]
      listen = http://{address}:{client}/
      [guard]
      enabled = false
  timeout: 3s
driver: live
nodes: 1
concurrency: 3
time_limit: 12s
workload:
  operations:
    comment: {post: "/new?uri=/post", json: {text: "comment-{unique}", title: A post}}
properties:
  - name: every comment is stored once
    eventually:
      # `plain=1` returns the text as it was sent, instead of HTML.
      get: /?uri=/post&plain=1
      value_path: "replies[*].text"
      expect: {contains_each: "{comment.text}"}
      within: 5s
nemesis:
  - {fault: kill, interval: 2s}
