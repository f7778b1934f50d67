title: etcd's raftexample answers with old values, and agrees in the end
description: >
  The store that shows how to use etcd's Raft. It reads from a node's own memory, and acknowledges writes
  before a majority has them: its source says so. From Debian: golang-go and golang-etcd-server-dev; then
  `GO111MODULE=off GOPATH=/usr/share/gocode go build -o /usr/local/bin/ go.etcd.io/etcd/contrib/raftexample`.
system:
  command: [raftexample, --id, "{number}", --cluster, "{members}", --port, "{client}"]
  ports: [client, peer]
  peer_format: http://{address}:{peer}
  client:
    http:
      read: {get: "/k{key}", not_found_on: 404}
      write: {put: "/k{key}", text: "{value}"}
  dump: {get: /k1}
driver: live
workload: {name: register, keys: 3}
nemesis:
  - {fault: partition, targets: quorum-safe, interval: 3s}
time_limit: 12s
rate: 50
expect: {linearizable: invalid}
