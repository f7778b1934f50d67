title: A file is renamed into place before its content is synced
system:
  services:
    api:
      command: [python3, apps/bench/applications/stdlib_apps/rename_without_fsync.py, "{address}", "{client}"]
      environment: {VERSION: "${VERSION:-buggy}", DATA_DIR: "{data}"}
      restart: always
workload:
  operations:
    save: {put: "/documents/{unique}", text: "document {unique}"}
properties:
  - name: every saved document can be read
    eventually:
      get: "/documents/{save.unique}"
      expect: "document {save.unique}"
      within: 60s
      settle: 5s
driver: sim
time_limit: 4s
rate: 2
concurrency: 2
