# The defaults of release 0.1.0 (commit dc507644e), which wrote results format 1.
system:
  toy: {bug: null, timeout: 1s}
  raft: {append_batch: 256, append_bytes: 65536, append_window: 4, promotion_lag: 64, timeout: 1s,
    election_timeout: 300ms, heartbeat: 60ms, snapshot_every: 10000, keep_log: false, spares: 0, read_mode: index,
    drift: 0.1, cached_results: 32}
  zookeeper: {append_batch: 256, append_bytes: 65536, append_window: 4, promotion_lag: 64, cached_results: 128,
    reorder_buffer: 1000, resend_batch: 100, chunk_znodes: 5000, chunk_sessions: 100, read_mode: plain,
    timeout: 1s, session_timeout: 6s, election_timeout: 300ms, heartbeat: 60ms, snapshot_every: 10000,
    keep_log: false, spares: 0, tree_limit: 256000000}
  craq: {chains: 1, spares: 0, join: tail, apportioned: true, read_mode: strong, bound: null, bound_versions: null,
    timeout: 1s, lease: 600ms, heartbeat: 100ms, failure_timeout: 500ms, drift: 0.1, lease_margin: 50ms,
    managers: 2, ensemble: 3, session_timeout: 1500ms, update_entries: 64, catch_up_entries: 256,
    join_lag: 64, migration_chunk: 32}
  maelstrom:
    args: []
    latency: 0s
    latency_dist: constant
    timeout: 5s
    topology: null
  zookeeper-server:
    version: null
    settings: {}
    timeout: 2s
    spellings: []
    tasks: {}
    read_mode: plain
    session_timeout: 6s
    tick: 500ms
    snapshot_every: 100000
    reconfig: false
  etcd:
    version: null
    settings: {}
    timeout: 2s
    spellings: []
    tasks: {}
    read_mode: strong
    lock_timeout: 10s
    heartbeat: 50ms
    election_timeout: 300ms
    lease: 2
    confirm_locks: false
    statement_pause: 0s
    snapshot_every: 100000
    binary: etcd
  redis:
    version: null
    settings: {}
    timeout: 1s
    spellings: []
    tasks: {}
    sentinels: null
    down_after: 1s
    failover_timeout: 5s
    fsync: null
    min_replicas: 0
    lag: 10
    wait: 0
    client: null
  valkey:
    version: null
    settings: {}
    timeout: 1s
    spellings: []
    tasks: {}
    sentinels: null
    down_after: 1s
    failover_timeout: 5s
    fsync: null
    min_replicas: 0
    lag: 10
    wait: 0
    client: null
  nats:
    version: null
    settings: {}
    timeout: 3s
    spellings: []
    tasks: {}
    sync_interval: 2m
    message_size: 0
    retries: 0
    stream_config: {}
    read_mode: sync
  rabbitmq:
    version: null
    settings: {}
    timeout: 3s
    spellings: []
    tasks: {}
    queue: quorum
    partitions: ignore
    tick: 5
  postgres:
    version: null
    settings: {}
    timeout: 3s
    spellings: []
    tasks: {}
    setup: []
    client: null
    isolation: read committed
    statement_pause: 0s
    wal_segment_mb: 16
  patroni:
    version: null
    settings: {}
    timeout: 3s
    spellings: []
    tasks: {}
    setup: []
    client: null
    isolation: read committed
    statement_pause: 0s
    wal_segment_mb: 16
    dynamic: {}
  mariadb:
    version: null
    settings: {}
    timeout: 3s
    spellings: []
    tasks: {}
    setup: []
    client: null
    isolation: repeatable read
    statement_pause: 0s
  galera:
    version: null
    settings: {}
    timeout: 3s
    spellings: []
    tasks: {}
    setup: []
    client: null
    isolation: repeatable read
    statement_pause: 0s
  mysql:
    version: null
    settings: {}
    timeout: 3s
    spellings: []
    tasks: {}
    setup: []
    client: null
    isolation: repeatable read
    statement_pause: 0s
  mongodb:
    version: null
    settings: {}
    timeout: 3s
    spellings: []
    tasks: {}
    shards: 0
    read_concern: linearizable
    read_preference: primary
    txn_read_concern: snapshot
    write_concern: majority
    read_only_write_concern: null
    retry_for: 0s
    statement_pause: 0s
    election_timeout: 2s
  program:
    client: null
    packages: []
    ports: [client]
    cwd: ''
    files: null
    environment: null
    env_file: []
    allow_external: []
    init: []
    per_node: {}
    peer_format: '{node}={address}:{client}'
    peer_separator: ','
    bootstrap_node: ''
    bootstrap_command: []
    form: null
    join: null
    on_each_start: null
    post_start: null
    membership: null
    transfer: null
    maintenance: {}
    admin_timeout: 15s
    backup: []
    restore: []
    stop_signal: SIGTERM
    healthcheck: null
    role: null
    dump: null
    host_services: []
    url: http://{address}:{client}
    certificate: ''
    restart: 'no'
    run_as_non_root: false
    timeout: 1s
    startup_timeout: 30s
  services: {timeout: 5s}
workload:
  register: {keys: 5, key_distribution: uniform, round_robin_reads: false, read_ratio: 0.5, delete_ratio: 0.0,
    value_size: 0, level: null}
  cas-register: {keys: 5, key_distribution: uniform, round_robin_reads: false, read_ratio: 0.5, delete_ratio: 0.0,
    value_size: 0, cas_missing_keys: true}
  kv:
    keys: 9
    key_distribution: uniform
    round_robin_reads: false
    kinds: [register, list, counter]
    read_ratio: 0.5
    cas_ratio: 0.5
    delete_ratio: 0.0
    hot_ratio: 0.0
    hot_keys: 1
    bound: null
    bound_versions: null
  append:
    keys: 4
    key_distribution: uniform
    read_ratio: 0.5
    delete_ratio: 0.0
    max_txn_length: 6
    replica_read_ratio: 0.0
    level: null
    allow: []
  rw-register:
    keys: 4
    key_distribution: uniform
    read_ratio: 0.5
    delete_ratio: 0.0
    max_txn_length: 6
    replica_read_ratio: 0.0
    level: null
    allow: []
  set: {keys: 1, read_ratio: 0.1, delete_ratio: 0.0, duplicates: false, max_loss_age: null}
  counter: {keys: 1, read_ratio: 0.5}
  queue: {keys: 1, put_ratio: 0.5, duplicates: true}
  acked-queue: {keys: 1, put_ratio: 0.45, reject_ratio: 0.15, abandon_ratio: 0.05, confirmed_acks: false}
  lock: {keys: 1, hold_time: 20ms}
  bank: {accounts: 8, read_ratio: 0.5, max_transfer: 5}
  long-fork: {group: 2, read_ratio: 0.6}
  adya: {}
  sequential: {parts: 3, read_ratio: 0.6}
  causal: {}
  jepsen:counter: {keys: 4, read_ratio: 0.5}
  set-full: {keys: 4, read_ratio: 0.5}
  comments: {keys: 4, read_ratio: 0.5}
  causal-reverse: {keys: 4, read_ratio: 0.5}
  total-queue: {keys: 4, put_ratio: 0.5}
  unordered-queue: {keys: 4, put_ratio: 0.5}
  kafka: {keys: 4, poll_ratio: 0.5, transactions: false}
  load: {keys: 1, value_size: 0}
  tree: {keys: 4, read_ratio: 0.5, multis: 0.15, closes: 0.03, watches: 0.2, syncs: 0.08, random_node_ratio: 0.1,
    pipeline: 1}
  lease-lock: {keys: 2, writes: 2, hold_time: 200ms, fenced: false}
  etcd-robustness: {keys: 8, progress: false, watch_compacted: false}
  zookeeper-lock: {session: 2s, bug: null, pause_probability: 0.0, crash_probability: 0.0, retry_timeout: 10s,
    kind: scalable, keys: 2, fencing: true, parts: 1, repair: false, writes: 2, min_acquires: 0}
  zookeeper-herd: {session: 60s, bug: null, kind: simple, hold_time: 200ms}
  zookeeper-counter: {session: 6s, bug: null, keys: 2, read_ratio: 0.2, retry_timeout: 5s}
  zookeeper-counter-herd: {session: 60s, bug: null, think_time: 200ms}
  zookeeper-config: {session: 2s, bug: null, keys: 1, parts: 5, every: 100ms, watch: true, retry_timeout: 6s}
  zookeeper-queue: {session: 6s, bug: null, keys: 2, put_ratio: 0.5, wait: 500ms, retry_timeout: 5s}
  zookeeper-list-append: {session: 6s, bug: null, keys: 8, read_ratio: 0.5, retry_timeout: 5s, level: strict
      serializable}
  zookeeper-election: {session: 2s, bug: null, pause_probability: 0.0, crash_probability: 0.0, retry_timeout: 10s,
    keys: 1, writes: 4}
  zookeeper-barrier: {session: 2s, bug: null, pause_probability: 0.0, crash_probability: 0.0, retry_timeout: 10s,
    size: 4, hold_time: 100ms}
  maelstrom-broadcast: {availability: 0.0, topology: grid}
  maelstrom-echo: {availability: 0.0}
  maelstrom-g-counter: {availability: 0.0}
  maelstrom-g-set: {availability: 0.0}
  maelstrom-kafka: {availability: 0.0, keys: 4}
  maelstrom-lin-kv: {availability: 0.0, keys: 5}
  maelstrom-pn-counter: {availability: 0.0}
  maelstrom-txn-list-append:
    availability: 0.0
    keys: 10
    max_txn_length: 4
    max_writes_per_key: 16
    level: strict serializable
    allow: []
  maelstrom-txn-rw-register:
    availability: 0.0
    keys: 10
    max_txn_length: 4
    max_writes_per_key: 16
    level: strict serializable
    allow: []
  maelstrom-unique-ids: {availability: 0.0}
fault:
  partition: {}
  packet: {}
  reset: {}
  kill: {wipe: false, silent_wipe: false}
  pause: {}
  stall: {one_in: 40, max_length: 30ms}
  restart: {node_interval: 1s, grace_period: 10s}
  upgrade: {node_interval: 1s, grace_period: 10s}
  replace: {node_interval: 1s, grace_period: 10s}
  restore: {grace_period: 10s}
  exec: {timeout: 60s}
  membership: {min_members: 2}
  transfer: {}
  maintenance: {}
  move-shards: {shards: 2, slots: 8}
  bump-clock: {}
  strobe-clock: {delta: 200ms, period: 10ms}
  slow-disk: {delay: 20ms}
  fill-disk: {}
  io-error: {call: sync, files: '*', count: null}
  lose-unsynced: {}
  torn-write: {}
  corrupt: {silent_wipe: false, last: false}
  corrupt-file: {mode: bitflip, files: '*', allow_outage: false}
  slow: {}
driver:
  sim: {bandwidth: unlimited, link_bandwidth: unlimited, latency: 200us, jitter: 200us, fsync: 200us,
    warmup: 0s, cooldown: 500ms, check_every: 250, invariants: true, clock_drift: 0.0, clock_skew: 0s,
    resume_order: arrival, reseed: 0s, max_events: 0, max_recovery_events: 200000}
  live: {identity: '', known_hosts: '', accept_unknown_hosts: false, python: '', sudo: false, base_port: 0,
    warmup: 0s, cooldown: 200ms, network_backend: auto, disk_backend: auto, sync_after_setup: true,
    strict_directories: false, record_file_events: false, network: 10.77.0.0/16}

