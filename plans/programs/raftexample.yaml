title: etcd's raftexample serves stale reads, but eventually converges
description: >
  This store demonstrates etcd's Raft library. As its source says, it reads from local memory, and
  acknowledges writes before a majority has them. From Debian: golang-go and golang-etcd-server-dev;
  then `GO111MODULE=off GOPATH=/usr/share/gocode go build -o /usr/local/bin/
  go.etcd.io/etcd/contrib/raftexample`.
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
