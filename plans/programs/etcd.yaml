title: etcd's registers are linearizable through its HTTP API
description: >
  This plan needs no adapter: it defines how to start etcd 3.4 and how to call its v2 keys API.
  Nodes are killed and partitioned, which does not require root. From Debian: etcd-server.
system:
  command: [etcd, --name, "{node}", --data-dir, "{data}", --enable-v2, --initial-cluster, "{members}",
    --listen-client-urls, "http://{address}:{client}", --advertise-client-urls, "http://{address}:{public_client}",
    --listen-peer-urls, "http://{address}:{peer}", --initial-advertise-peer-urls, "http://{address}:{public_peer}"]
  ports: [client, peer]
  peer_format: "{node}=http://{address}:{peer}"
  healthcheck: {get: /health}
  client:
    http:
      read: {get: "/v2/keys/k{key}?quorum=true", value_path: node.value, not_found_on: 404}
      write: {put: "/v2/keys/k{key}?value={value}"}
      cas: {put: "/v2/keys/k{key}?prevValue={old}&value={new}"}
    mismatch_if: {status: [404, 412]}
driver: live
workload: register
nemesis:
  - {fault: kill, targets: one, interval: 4s}
  - {fault: partition, targets: one, interval: 4s}
time_limit: 16s
rate: 50
