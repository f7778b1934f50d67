title: etcd keeps its guarantees while its members change
system:
  packages: [etcd=3.4.16]
  command: [etcd, --name, "{node}", --data-dir, "{data}", --initial-cluster, "{members}", "--snapshot-count={snapshot_count}",
    --listen-client-urls, "http://{address}:{client}", --advertise-client-urls, "http://{address}:{client}",
    --listen-peer-urls, "http://{address}:{peer}", --initial-advertise-peer-urls, "http://{address}:{peer}"]
  per_node: {snapshot_count: {default: 100000}}
  ports: [client, peer]
  peer_format: "{node}=http://{address}:{peer}"
  healthcheck: {get: /health}
  role: {get: /debug/vars, name: '"raft.status".raftState', names: {StateLeader: leader, StateFollower: follower}}
  membership:
    find:
      command: [etcdctl, "--endpoints={contact_address}:{contact_client}", member, list]
      match: '^(?P<id>\w+), .*{address}:{peer},'
    leave: [etcdctl, "--endpoints={contact_address}:{contact_client}", member, remove, "{id}"]
    before_start: {post: /v3/cluster/member/add, json: {peerURLs: ["http://{address}:{peer}"]}}
    extra_args: [--initial-cluster-state, existing]
  transfer: [etcdctl, "--endpoints={leader_address}:{leader_client}", move-leader, "{id}"]
  maintenance:
    defragment: {command: [etcdctl, "--endpoints={address}:{client}", defrag], node: target}
    compact:
      - {post: /v3/maintenance/status, json: {}, capture: {revision: header.revision}}
      - {post: /v3/kv/compaction, json: {revision: "{revision}"}}
  client:
    http:
      read: {post: /v3/kv/range, json: {key: "{key:base64}", serializable: false},
        value_path: "kvs.0.value:base64", not_found_on: 200}
      write: {post: /v3/kv/put, json: {key: "{key:base64}", value: "{value:base64}"}}
      add: {post: /v3/kv/put, json: {key: "{value:base64}"}}
      elements: {post: /v3/kv/range, json: {key: AA==, range_end: AA==},   # All keys.
        value_path: "kvs[*].key:base64", not_found_on: 200}
driver: live
nodes: 3
time_limit: 20s
rate: 30
matrix:
  workload: [register, set]
  faults:
    partition:
      nemesis: [{fault: partition, targets: leader, at: 2s, duration: 5s, every: 9s}]
    members:
      nemesis: [{fault: membership, targets: leader, at: 5s, duration: 3s, every: 9s}]
    members-and-kills:
      nemesis:
        - {fault: membership, at: 6s, duration: 4s}
        - {fault: kill, targets: follower, at: 1s, duration: 2s, every: 14s}  # etcd needs 5 healthy seconds to change members.
    routine:
      nemesis:
        - {fault: transfer, every: 4s}
        - {fault: maintenance, task: compact, every: 3s}
        - {fault: maintenance, task: defragment, targets: follower, every: 5s}
fuzz:
  cluster_sizes: [3, 5]
  safe_settings:
    per_node.snapshot_count.default: {min: 10, max: 1000}
  tolerated_faults:
    - lose-unsynced
    - slow-disk
    - {fault: corrupt-file, files: "*.wal", modes: bitflip, minority_only: true}
