# The defaults of commit 8db40f7ab, which wrote results format 2.
plan:
  title: ''
  description: ''
  seed: 0
  driver: sim
  nemesis: []
  excluded_episodes: {}
  unavailable_episodes: {}
  nemesis_interval: 10s
  time_limit: 20s
  wait_until_ready: false
  concurrency: 10
  rate: null
  burst_on_role_change: 0
  pinned_clients: {}
  route: {}
  ops: null
  test_count: 1
  nodes: 3
  hosts: local
  recovery_time: null
  refusals: []
  limits: []
  checkers: []
  expect: {}
  accept_gaps: []
  thresholds: {}
  stop_on: ''
  logs: {}
  service_times: {}
  driver_options: {}
  secrets: []
  fuzz: {}
  properties: []
  settle: null
  python_path: ''
  observe: {}
  record_steps: false
  sweep_session: ''
plan pinned_clients: {readers: 0, writers: 0}
plan route: {writes: null, reads: null}
plan ops []: {client: null, f: '', key: null, value: null, node: ''}
plan limits []: {operation: null, phase: all, p50: null, p95: null, p99: null, max_latency: null,
  min_throughput: null, max_outage: null}
plan thresholds: {all_faults_applied: true}
plan logs:
  forbid: []
  allow: []
  builtin_patterns: true
  services: {}
plan service_times:
  send: {}
  nodes: {}
plan fuzz:
  tolerated_faults: []
  excluded_faults: {}
  excluded_features: {}
  safe_settings: {}
  cluster_sizes: []
plan fuzz tolerated_faults []:
  minority_only: false
  max_clock_step: null
  files: []
  modes: []
plan properties []: {always: null, eventually: null, python: null}
plan properties [] always:
  get: ''
  put: ''
  post: ''
  patch: ''
  delete: ''
  headers: {}
  value_path: ''
  not_found_on: []
  fail_on: []
  ok_on: []
  ok_if: []
  fail_if: []
  unknown_if: []
  not_found_if: []
  capture: {}
  node: ''
  service: ''
  sql: ''
  redis: []
  run: []
  on_no_rows: null
  next_page: null
  applied: ''
  received: ''
  distinct: false
  ignore_others: false
  every: 1s
plan properties [] always ok_if []:
  status: []
  path: ''
  contains: ''
plan properties [] always next_page: {path: '', parameter: '', page_parameter: '', offset_parameter: ''}
plan properties [] always []:
  get: ''
  put: ''
  post: ''
  patch: ''
  delete: ''
  headers: {}
  value_path: ''
  not_found_on: []
  fail_on: []
  ok_on: []
  ok_if: []
  fail_if: []
  unknown_if: []
  not_found_if: []
  capture: {}
  node: ''
  service: ''
  sql: ''
  redis: []
  run: []
  on_no_rows: null
  next_page: null
  applied: ''
  received: ''
  distinct: false
  ignore_others: false
  every: 1s
plan observe:
  redis: []
  ignore: []
plan system=toy: {bug: null, timeout: 1s}
plan system=raft: {append_batch: 256, append_bytes: 65536, append_window: 4, promotion_lag: 64, timeout: 1s,
  election_timeout: 300ms, heartbeat: 60ms, snapshot_every: 10000, keep_log: false, spares: 0, read_mode: index,
  drift: 0.1, cached_results: 32}
plan system=zookeeper: {append_batch: 256, append_bytes: 65536, append_window: 4, promotion_lag: 64,
  cached_results: 128, reorder_buffer: 1000, resend_batch: 100, chunk_znodes: 5000, chunk_sessions: 100,
  read_mode: plain, timeout: 1s, session_timeout: 6s, election_timeout: 300ms, heartbeat: 60ms, snapshot_every: 10000,
  keep_log: false, spares: 0, tree_limit: 256000000}
plan system=craq: {chains: 1, spares: 0, join: tail, apportioned: true, read_mode: strong, bound: null,
  bound_versions: null, timeout: 1s, lease: 600ms, heartbeat: 100ms, failure_timeout: 500ms, drift: 0.1,
  lease_margin: 50ms, managers: 2, ensemble: 3, session_timeout: 1500ms, update_entries: 64, catch_up_entries: 256,
  join_lag: 64, migration_chunk: 32}
plan system=maelstrom:
  args: []
  latency: 0s
  latency_dist: constant
  timeout: 5s
  topology: null
plan system=zookeeper-server:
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
plan system=etcd:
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
plan system=redis:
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
plan system=redis client:
  mismatch_if: []
  unknown_if: []
  fail_if: []
plan system=valkey:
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
plan system=nats:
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
plan system=rabbitmq:
  version: null
  settings: {}
  timeout: 3s
  spellings: []
  tasks: {}
  queue: quorum
  partitions: ignore
  tick: 5
plan system=postgres:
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
plan system=postgres client:
  mismatch_if: []
  unknown_if: []
  fail_if: []
plan system=patroni:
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
plan system=mariadb:
  version: null
  settings: {}
  timeout: 3s
  spellings: []
  tasks: {}
  setup: []
  client: null
  isolation: repeatable read
  statement_pause: 0s
plan system=galera:
  version: null
  settings: {}
  timeout: 3s
  spellings: []
  tasks: {}
  setup: []
  client: null
  isolation: repeatable read
  statement_pause: 0s
plan system=mysql:
  version: null
  settings: {}
  timeout: 3s
  spellings: []
  tasks: {}
  setup: []
  client: null
  isolation: repeatable read
  statement_pause: 0s
plan system=mongodb:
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
plan system=program:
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
plan system=program client:
  mismatch_if: []
  unknown_if: []
  fail_if: []
  http: null
  redis: null
  text: null
  sql: null
  kafka: null
  command: null
  operations: []
  headers: {}
  ok_on: []
  follow_redirects: false
plan system=program client http *:
  get: ''
  put: ''
  post: ''
  patch: ''
  delete: ''
  headers: {}
  value_path: ''
  not_found_on: []
  fail_on: []
  ok_on: []
  ok_if: []
  fail_if: []
  unknown_if: []
  not_found_if: []
  capture: {}
  node: ''
  next_page: null
plan system=program client text *:
  not_found_on: []
  fail_on: []
plan system=program client sql:
  setup: []
  node: ''
  replica_reads: false
  isolation: null
  spellings: []
  statement_pause: 0s
plan system=program client kafka:
  producer: {}
  consumer: {}
  topic: null
plan system=program client kafka topic:
  settings: {}
plan system=program form:
  get: ''
  put: ''
  post: ''
  patch: ''
  delete: ''
  headers: {}
  value_path: ''
  not_found_on: []
  fail_on: []
  ok_on: []
  ok_if: []
  fail_if: []
  unknown_if: []
  not_found_if: []
  capture: {}
  node: ''
  command: []
  match: ''
plan system=program membership:
  before_start: null
  command: []
  extra_args: []
  after_start: null
plan system=program healthcheck:
  get: ''
  log: ''
  command: []
plan system=program role:
  get: ''
  command: []
  name: ''
  epoch: ''
  names: {}
plan system=services: {timeout: 5s}
plan system=services services *:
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
  replicas: 1
  depends_on: null
  oneshot: false
  logs: null
  get: ''
  put: ''
  post: ''
  patch: ''
  delete: ''
  headers: {}
  value_path: ''
  not_found_on: []
  fail_on: []
  ok_on: []
  ok_if: []
  fail_if: []
  unknown_if: []
  not_found_if: []
  capture: {}
  node: ''
  service: ''
  sql: ''
  redis: []
  run: []
  on_no_rows: null
  next_page: null
  tls: false
  hosts: []
plan system=services services * stub *:
  status: 200
  headers: {}
  idempotency_key: null
plan system=services services * etcd:
  version: null
  settings: {}
  timeout: 2s
  spellings: []
  tasks: {}
  read_mode: strong
  lock_timeout: 10s
  heartbeat: 100ms
  election_timeout: 1s
  lease: 2
  confirm_locks: false
  statement_pause: 0s
  snapshot_every: 100000
  binary: etcd
plan system=services services * mongodb:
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
  election_timeout: 10s
plan system=services services * rabbitmq:
  version: null
  settings: {}
  timeout: 3s
  spellings: []
  tasks: {}
  queue: quorum
  partitions: ignore
  tick: 60
plan system=services services * redis:
  version: null
  settings: {}
  timeout: 1s
  spellings: []
  tasks: {}
  sentinels: null
  down_after: 30s
  failover_timeout: 180s
  fsync: null
  min_replicas: 0
  lag: 10
  wait: 0
  client: null
plan system=services services * zookeeper-server:
  version: null
  settings: {}
  timeout: 2s
  spellings: []
  tasks: {}
  read_mode: plain
  session_timeout: 6s
  tick: 2s
  snapshot_every: 100000
  reconfig: false
plan system=compose:
  profiles: []
  exclude: []
  variables: {}
  env_file: []
  services: {}
  restart: 'no'
  allow_external: []
  external_network: false
  volume_size_mb: 512
  timeout: 5s
plan system=compose services *:
  replicas: null
  oneshot: null
  depends_on:
  - []
  - null
  environment: {}
  port: null
  protocol: null
  login: ''
  url: ''
  certificate: ''
  restart: null
  healthcheck: null
  post_start: null
  startup_timeout: null
  client: null
  etcd: null
  role: null
  dump: null
  logs: null
  get: ''
  put: ''
  post: ''
  patch: ''
  delete: ''
  headers: {}
  value_path: ''
  not_found_on: []
  fail_on: []
  ok_on: []
  ok_if: []
  fail_if: []
  unknown_if: []
  not_found_if: []
  capture: {}
  node: ''
  service: ''
  sql: ''
  redis: []
  run: []
  on_no_rows: null
  next_page: null
  tls: false
  hosts: []
plan system=compose services * post_start:
  get: ''
  put: ''
  post: ''
  patch: ''
  delete: ''
  headers: {}
  value_path: ''
  not_found_on: []
  fail_on: []
  ok_on: []
  ok_if: []
  fail_if: []
  unknown_if: []
  not_found_if: []
  capture: {}
  node: ''
plan system=compose services * etcd: {read_mode: strong, lock_timeout: 10s}
plan workload=register: {keys: 5, key_distribution: uniform, round_robin_reads: false, read_ratio: 0.5,
  value_size: 0, level: null}
plan workload=cas-register: {keys: 5, key_distribution: uniform, round_robin_reads: false, read_ratio: 0.5,
  value_size: 0, cas_missing_keys: true}
plan workload=kv:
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
plan workload=append:
  keys: 4
  key_distribution: uniform
  read_ratio: 0.5
  delete_ratio: 0.0
  max_txn_length: 6
  replica_read_ratio: 0.0
  level: null
  allow: []
plan workload=rw-register:
  keys: 4
  key_distribution: uniform
  read_ratio: 0.5
  delete_ratio: 0.0
  max_txn_length: 6
  replica_read_ratio: 0.0
  level: null
  allow: []
plan workload=set: {keys: 1, delete_ratio: 0.0, duplicates: false, stale_reads: false, max_loss_age: null}
plan workload=counter: {keys: 1, read_ratio: 0.5, monotonic_reads: true}
plan workload=queue: {keys: 1}
plan workload=acked-queue: {keys: 1, put_ratio: 0.45, reject_ratio: 0.15, abandon_ratio: 0.05, confirmed_acks: false}
plan workload=lock: {keys: 1, fencing: false}
plan workload=bank: {accounts: 8, read_ratio: 0.5, max_transfer: 5, stale_reads: false}
plan workload=long-fork: {group: 2, read_ratio: 0.6}
plan workload=sequential: {parts: 3, read_ratio: 0.6}
plan workload=jepsen:counter: {keys: 4, read_ratio: 0.5}
plan workload=set-full: {keys: 4, read_ratio: 0.5}
plan workload=comments: {keys: 4, read_ratio: 0.5}
plan workload=causal-reverse: {keys: 4, read_ratio: 0.5}
plan workload=total-queue: {keys: 4, put_ratio: 0.5}
plan workload=unordered-queue: {keys: 4, put_ratio: 0.5}
plan workload=kafka: {keys: 4, poll_ratio: 0.5, transactions: false}
plan workload=same-state:
  requests: []
plan workload=same-state requests []: {key: null, value: null}
plan workload=load: {keys: 1, value_size: 0}
plan workload=tree: {keys: 4, read_ratio: 0.5, multis: 0.15, closes: 0.03, watches: 0.2, syncs: 0.08,
  random_node_ratio: 0.1, pipeline: 1}
plan workload=lease-lock: {keys: 2, writes: 2, hold_time: 200ms, fenced: false}
plan workload=etcd-robustness: {keys: 8, progress: false, watch_compacted: false}
plan workload=zookeeper-lock: {session: 2s, bug: null, pause_probability: 0.0, crash_probability: 0.0,
  retry_timeout: 10s, kind: scalable, keys: 2, fencing: true, parts: 1, repair: false, writes: 2,
  min_acquires: 0}
plan workload=zookeeper-herd: {session: 60s, bug: null, kind: simple, hold_time: 200ms}
plan workload=zookeeper-counter: {session: 6s, bug: null, keys: 2, read_ratio: 0.2, retry_timeout: 5s}
plan workload=zookeeper-counter-herd: {session: 60s, bug: null, think_time: 200ms}
plan workload=zookeeper-config: {session: 2s, bug: null, keys: 1, parts: 5, every: 100ms, watch: true,
  retry_timeout: 6s}
plan workload=zookeeper-queue: {session: 6s, bug: null, keys: 2, put_ratio: 0.5, wait: 500ms, retry_timeout: 5s}
plan workload=zookeeper-list-append: {session: 6s, bug: null, keys: 8, read_ratio: 0.5, retry_timeout: 5s,
  level: strict serializable}
plan workload=zookeeper-election: {session: 2s, bug: null, pause_probability: 0.0, crash_probability: 0.0,
  retry_timeout: 10s, keys: 1, writes: 4}
plan workload=zookeeper-barrier: {session: 2s, bug: null, pause_probability: 0.0, crash_probability: 0.0,
  retry_timeout: 10s, size: 4, hold_time: 100ms}
plan workload=maelstrom-broadcast: {availability: 0.0, topology: grid}
plan workload=maelstrom-echo: {availability: 0.0}
plan workload=maelstrom-g-counter: {availability: 0.0}
plan workload=maelstrom-g-set: {availability: 0.0}
plan workload=maelstrom-kafka: {availability: 0.0, keys: 4}
plan workload=maelstrom-lin-kv: {availability: 0.0, keys: 5}
plan workload=maelstrom-pn-counter: {availability: 0.0}
plan workload=maelstrom-txn-list-append:
  availability: 0.0
  keys: 10
  max_txn_length: 4
  max_writes_per_key: 16
  level: strict serializable
  allow: []
plan workload=maelstrom-txn-rw-register:
  availability: 0.0
  keys: 10
  max_txn_length: 4
  max_writes_per_key: 16
  level: strict serializable
  allow: []
plan workload=maelstrom-unique-ids: {availability: 0.0}
plan workload=operations:
  unknown_if: []
  fail_if: []
  ok_on: []
  login: null
  headers: {}
plan workload=operations operations *:
  get: ''
  put: ''
  post: ''
  patch: ''
  delete: ''
  headers: {}
  value_path: ''
  not_found_on: []
  fail_on: []
  ok_on: []
  ok_if: []
  fail_if: []
  unknown_if: []
  not_found_if: []
  capture: {}
  node: ''
  service: ''
  sql: ''
  redis: []
  run: []
  on_no_rows: null
  next_page: null
  weight: 1.0
  min_ok_ops: null
  retry_for: 0s
plan workload=command:
  environment: {}
  cwd: ''
  repeated: []
  fail_if: []
plan nemesis=kill: {wipe: false, silent_wipe: false}
plan nemesis=restart: {node_interval: 1s, grace_period: 10s}
plan nemesis=membership: {min_members: 2}
plan nemesis=replace: {node_interval: 1s, grace_period: 10s}
plan nemesis=move-shards: {shards: 2, slots: 8}
plan nemesis=upgrade: {node_interval: 1s, grace_period: 10s}
plan nemesis=restore: {grace_period: 10s}
plan nemesis=exec: {timeout: 60s}
plan nemesis=stall: {one_in: 40, max_length: 30ms}
plan nemesis=strobe-clock: {delta: 200ms, period: 10ms}
plan nemesis=slow-disk: {delay: 20ms}
plan nemesis=io-error: {call: sync, files: '*', count: null}
plan nemesis=corrupt: {silent_wipe: false, last: false}
plan nemesis=corrupt-file: {mode: bitflip, files: '*', allow_outage: false}
plan nemesis=http: {method: '', path: '', probability: 1.0}
plan nemesis=step: {request: '', occurrence: 1, only_repeatable: false}
