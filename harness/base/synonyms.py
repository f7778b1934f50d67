"""Names that users of Jepsen, Chaos Mesh, Toxiproxy or load testers guess for Weaklink's names.

A synonym is never accepted as input. It only selects the suggestion in an error message, and only
where its standard name is valid. One table therefore serves plans, the command line and the shell.
"""

from __future__ import annotations

from typing import NamedTuple


class SynonymEntry(NamedTuple):
    """A standard name, and the names that users may write for it.

    Attributes:
        standard_name: Weaklink's name. With leading dashes, it only matches a command-line option.
        synonyms: The other names, separated by spaces. Case and punctuation do not matter.
        usage: What else the user must know, if replacing the name would not do what was meant.
    """

    standard_name: str
    synonyms: str
    usage: str = ""


# If a synonym has several standard names that are valid in one place, the first entry wins.
SYNONYMS = (
    # Plan keys and command-line options.
    SynonymEntry("max_time", "duration time run_time timeout max_duration"),
    SynonymEntry("time_limit", "duration time run_time length test_duration timeout max_time"),
    SynonymEntry("concurrency", "clients client_count num_clients threads workers users vus"),
    SynonymEntry("concurrency", "connections processes parallelism"),
    SynonymEntry("rate", "rps qps tps throughput ops_per_second ops_per_sec request_rate"),
    SynonymEntry("nemesis", "fault faults failures chaos toxics experiments"),
    SynonymEntry("nemesis_interval", "interval fault_interval"),
    SynonymEntry("nodes", "node_count num_nodes replicas servers cluster cluster_size size"),
    SynonymEntry("node_count", "nodes"),
    SynonymEntry("replicas", "nodes instances count scale"),
    SynonymEntry("hosts", "nodes_file machines ssh"),
    SynonymEntry("system", "db database sut"),
    SynonymEntry("system", "overrides settings", "as in `system: {name: raft, snapshot_every: 5}`"),
    SynonymEntry("workload", "generator load scenario"),
    SynonymEntry("test_count", "runs repeat repetitions iterations count trials seeds"),
    SynonymEntry("checkers", "check checks model"),
    SynonymEntry("properties", "invariants assertions probes"),
    SynonymEntry("expect", "expected expectations assert"),
    SynonymEntry("limits", "max_outage", "as in `limits: {max_outage: 2s}`"),
    SynonymEntry("recovery_time", "cooldown quiesce"),
    SynonymEntry("silent_wipe", "announced", "with the opposite value"),
    SynonymEntry("driver", "mode backend"),
    SynonymEntry("environment", "env env_vars"),
    SynonymEntry("spellings", "lookup upsert savepoints", "as in `spellings: [scan, savepoints]`"),
    SynonymEntry("sim", "simulation simulated simulator"),
    SynonymEntry("live", "real"),
    SynonymEntry("jobs", "parallel parallelism workers processes"),
    SynonymEntry("results_dir", "out output out_dir output_dir store"),
    SynonymEntry("model", "checker workload"),
    SynonymEntry("consistency_models", "consistency isolation isolation_level"),
    SynonymEntry("--set", "nodes node_count", "as in `--set nodes=5`"),
    SynonymEntry("--set", "concurrency clients users vus", "as in `--set concurrency=10`"),
    SynonymEntry("--set", "rate rps qps", "as in `--set rate=100`"),
    # Commands.
    SynonymEntry("run", "test"),
    SynonymEntry("run", "demo", "as in `weaklink run demo-zookeeper demo-craq --driver live`"),
    SynonymEntry("check", "analyze"),
    SynonymEntry("validate", "lint explain show dry-run"),
    SynonymEntry("list", "ls plans"),
    SynonymEntry("shrink", "minimize reduce"),
    SynonymEntry("replay", "rerun reproduce"),
    # Faults.
    SynonymEntry("kill", "crash stop down sigkill kill-node pod-kill pod-failure container-kill"),
    SynonymEntry("kill", "silent-wipe", "with `silent_wipe: true`"),
    SynonymEntry("corrupt", "corrupt-last", "with `last: true`"),
    SynonymEntry("kill", "wipe wipe-disk disk-loss amnesia", "with `wipe: true`"),
    SynonymEntry("pause", "freeze hang suspend sigstop gc-pause hammer-time"),
    SynonymEntry("stall", "preempt preemption thread-pause"),
    SynonymEntry("restart", "reboot bounce rolling-restart"),
    SynonymEntry("upgrade", "rolling-upgrade"),
    SynonymEntry("partition", "split netsplit split-brain network-partition isolate disconnect"),
    SynonymEntry("partition", "cut blackhole"),
    SynonymEntry("slow", "latency delay lag jitter network-delay network-latency slow-network"),
    SynonymEntry("packet", "drop loss lossy flaky packet-loss message-loss", "with `loss`"),
    SynonymEntry("packet", "duplicate duplication", "with `duplicate`"),
    SynonymEntry("packet", "reorder reordering", "with `reorder`"),
    SynonymEntry("packet", "netem"),
    SynonymEntry("reset", "reset-peer connection-reset tcp-reset rst"),
    SynonymEntry("bump-clock", "clock clock-skew skew clock-jump clock-offset time-skew"),
    SynonymEntry("bump-clock", "clock-drift drift", "a jump; `driver_options.clock_drift` drifts"),
    SynonymEntry("slow-disk", "disk-latency disk-delay io-latency io-delay slow-fsync"),
    SynonymEntry("fill-disk", "disk-full enospc"),
    SynonymEntry("io-error", "eio disk-error fsync-error"),
    SynonymEntry("lose-unsynced", "power-loss power-failure power-outage lazyfs"),
    SynonymEntry("corrupt", "corruption corrupt-disk disk-corruption"),
    SynonymEntry("corrupt-file", "bitflip bit-rot file-corruption"),
    SynonymEntry("membership", "add-node remove-node reconfigure membership-change grow shrink"),
    SynonymEntry("transfer", "transfer-leadership leader-transfer move-leader step-down"),
    SynonymEntry("move-shards", "reshard rebalance"),
    SynonymEntry("exec", "command script shell"),
    # Options of faults.
    SynonymEntry("fault", "type kind action name"),
    SynonymEntry("name", "type kind"),
    SynonymEntry("targets", "node nodes role victim victims selector mode shape grudge"),
    SynonymEntry("at", "start start_at start_time begin time"),
    SynonymEntry("duration", "for length lasts downtime heal_after restart_after recover_after"),
    SynonymEntry("until", "end end_at stop stop_at heal_at restart_at"),
    SynonymEntry("every", "period frequency repeat"),
    SynonymEntry("groups", "sides partitions components split"),
    SynonymEntry("links", "between pairs", "as in `links: [[n1, n2]]`"),
    SynonymEntry("direction", "one_way asymmetric", "`inbound` or `outbound`"),
    SynonymEntry("inbound", "incoming ingress in"),
    SynonymEntry("outbound", "outgoing egress out"),
    SynonymEntry("trigger", "event"),
    SynonymEntry("delay", "latency lag"),
    SynonymEntry("probability", "toxicity chance percent rate", "from 0 to 1"),
    SynonymEntry("loss", "drop drop_rate loss_rate packet_loss probability percent", "from 0 to 1"),
    SynonymEntry("delta", "offset time_offset skew amount shift jump"),
    SynonymEntry("status", "code status_code"),
    # Targets.
    SynonymEntry("leader", "primary master"),
    SynonymEntry("follower", "replica backup secondary standby slave non-leader"),
    SynonymEntry(
        "follower",
        "followers replicas backups secondaries",
        "which selects one node; `{together: [follower, follower]}` selects two",
    ),
    SynonymEntry("clients", "holder lock-holder lease-holder owner lock-owner waiter participant"),
    SynonymEntry("others", "rest remaining remainder"),
    SynonymEntry("together", "all all_of both and group"),
    SynonymEntry("one_of", "any any_of either or choice random"),
    SynonymEntry("manager", "coordinator sentinel"),
    SynonymEntry("one", "random any single random-node"),
    SynonymEntry("all", "every everyone all-nodes cluster"),
    SynonymEntry("majority", "quorum half halves random-halves"),
    SynonymEntry("majorities-ring", "ring majority-ring"),
    SynonymEntry("one-way", "asymmetric unidirectional"),
    # Workloads and models.
    SynonymEntry("register", "read-write rw"),
    SynonymEntry("cas-register", "cas compare-and-set compare-and-swap lin-kv"),
    SynonymEntry("cas-register", "linearizable-register"),
    SynonymEntry("kv", "key-value kv-store map ycsb"),
    SynonymEntry("append", "txn transactions elle list-append txn-list-append"),
    SynonymEntry("list-append", "append txn transactions elle"),
    SynonymEntry("rw-register", "wr txn-rw-register"),
    SynonymEntry("bank", "transfer transfers accounts"),
    SynonymEntry("lock", "mutex"),
    SynonymEntry("mutex", "lock"),
    SynonymEntry("queue", "fifo fifo-queue"),
    SynonymEntry("fifo-queue", "queue"),
    SynonymEntry("zookeeper-election", "leader-election"),
    SynonymEntry("load", "throughput benchmark"),
    # Options of workloads.
    SynonymEntry("keys", "key_count num_keys record_count"),
    SynonymEntry("read_ratio", "reads read_fraction read_proportion read_percent", "from 0 to 1"),
    SynonymEntry("read_ratio", "write_ratio write_fraction", "the fraction that does not write"),
    SynonymEntry("level", "isolation isolation_level consistency consistency_models"),
    SynonymEntry("read_mode", "consistency read_consistency"),
    # Systems.
    SynonymEntry("zookeeper", "zk zab"),
    SynonymEntry("craq", "chain chain-replication"),
    SynonymEntry("raft", "raft-kv"),
    SynonymEntry("postgres", "pg psql"),
    SynonymEntry("nats", "jetstream"),
    SynonymEntry("rabbitmq", "amqp"),
    SynonymEntry("compose", "docker docker-compose"),
    SynonymEntry("program", "binary process custom"),
)
