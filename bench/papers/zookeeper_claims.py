"""Lecture claims about ZooKeeper: reads, client order, sync, and recipes."""

from __future__ import annotations

from collections.abc import Iterable

from bench.papers.conclusion import require_evidence
from bench.papers.experiment import (
    EXACT_COUNT,
    LECTURE,
    SIMULATION,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    PaperClaim,
    count_ok_ops,
    expect_verdict,
    find_detecting_seed,
    find_stale_reads,
    format_detection,
    format_verdicts,
    join_numbers,
    sum_metric,
)
from bench.papers.message_counts import MessagesPerOp, count_messages
from weaklink.checker.interface import Verdict

SEEDS = range(1, 11)
FEW_SEEDS = range(1, 6)
ENSEMBLE_SIZES = (3, 5, 7)


def _measure_local_reads(runner: ExperimentRunner) -> ClaimMeasurement:
    def count_for_each_size(override: str) -> list[MessagesPerOp]:
        return [count_messages(runner, "ZooKeeper", f"nodes={n}", override) for n in ENSEMBLE_SIZES]

    reads = count_for_each_size("workload.read_ratio=1")
    writes = count_for_each_size("workload.read_ratio=0")
    partition_runs = runner.simulate_seeds("zookeeper-stale-reads", seeds=SEEDS)
    stale_reads = sum(len(find_stale_reads(run)) for run in partition_runs)
    total_reads = count_ok_ops(partition_runs, "read")
    guarantee_runs = runner.simulate_seeds("zookeeper-guarantee", seeds=SEEDS)
    leader_sent = [counts.max_sent("AppendEntries", "CommitNotice") for counts in writes]
    return ClaimMeasurement(
        paper="writes go through the leader; reads are local and may be stale; more servers "
        "add read throughput, but not write throughput",
        ours="with 3, 5 and 7 servers, a read takes "
        f"{join_numbers(counts.total for counts in reads)} messages (request and reply); "
        f"a write takes {join_numbers(counts.total for counts in writes)}, of which the "
        f"leader sends {join_numbers(leader_sent)}; {stale_reads:,} of {total_reads:,} "
        "reads were stale with one server partitioned; writes were linearizable in "
        f"{format_verdicts(guarantee_runs, 'zookeeper')} with faults",
        how=EXACT_COUNT,
        numbers_agree=all(counts.total == 2 for counts in reads)
        and all(m == 2 * (n - 1) for n, m in zip(ENSEMBLE_SIZES, leader_sent, strict=True)),
        conditions=(
            expect_verdict(guarantee_runs, "zookeeper"),
            require_evidence(stale_reads > 0, "no read was stale"),
        ),
        note="Messages are counted per operation for one client that is connected to a follower. "
        "Each "
        "additional server adds read capacity, but increases the leader's work per "
        "write. A read is stale if its zxid precedes that of a write to the same key "
        "that was acknowledged before the read began.",
    )


def _measure_client_order(runner: ExperimentRunner) -> ClaimMeasurement:
    plans = ("zookeeper-pipeline", "zookeeper-moves")
    runs = [run for plan in plans for run in runner.simulate_seeds(plan, seeds=SEEDS)]
    moves = sum(op.f == "session" and op.value == "moved" for run in runs for op in run.history)
    operations = sum(len(run.history.calls) for run in runs)
    bugs = {"read-passes-own-write": plans[0], "session-moves-back": plans[1]}
    detecting_seeds = {
        bug: find_detecting_seed(runner, plan, f"system.bug={bug}", "zookeeper")
        for bug, plan in bugs.items()
    }
    return ClaimMeasurement(
        paper="a client's operations execute in FIFO order; its reads are monotonic across "
        "servers; it reads its own writes",
        ours=f"{operations:,} operations, up to 6 pipelined per session, and {moves} session "
        f"moves between servers: in order in {format_verdicts(runs, 'zookeeper')}",
        how=SIMULATION,
        conditions=(
            expect_verdict(runs, "zookeeper"),
            require_evidence(moves > 0, "no session moved between servers"),
            require_evidence(all(detecting_seeds.values()), "a seeded bug was not detected"),
        ),
        note=f"The `zookeeper` checker verified {len(runs)} runs with kills, partitions and slow "
        "links. "
        "To confirm that the checker detects violations, we also enabled deliberately "
        "added bugs: "
        + " and ".join(f"`{bug}` {format_detection(seed)}" for bug, seed in detecting_seeds.items())
        + ".",
    )


def _measure_sync_reads(runner: ExperimentRunner) -> ClaimMeasurement:
    plain = runner.simulate_seeds("zookeeper-stale-reads", seeds=SEEDS)
    overrides = ("workload.read_mode=sync", "expect.linearizable=valid")
    synced = runner.simulate_seeds("zookeeper-stale-reads", *overrides, seeds=SEEDS)
    fault_runs = runner.simulate_seeds("zookeeper-sync-reads", seeds=SEEDS)
    stale_reads = [
        sum(len(find_stale_reads(run)) for run in runs) for runs in (plain, synced, fault_runs)
    ]
    total_reads = [count_ok_ops(runs, "read") for runs in (plain, synced, fault_runs)]
    messages = [
        count_messages(runner, "ZooKeeper", "workload.read_ratio=1", f"workload.{mode}").total
        for mode in ("read_mode=plain", "read_mode=sync")
    ]
    return ClaimMeasurement(
        paper="a read after a sync is fresh, at the cost of a round trip to the leader",
        ours=f"plain reads: {stale_reads[0]:,} of {total_reads[0]:,} stale; after sync: "
        f"{stale_reads[1]} of {total_reads[1]:,}, and {stale_reads[2]} of "
        f"{total_reads[2]:,} under all partition types; messages per read at a follower, "
        f"with three servers: {messages[0]} plain, {messages[1]} with sync",
        how=EXACT_COUNT,
        numbers_agree=stale_reads[1] == stale_reads[2] == 0 and messages[1] > messages[0],
        conditions=(
            expect_verdict(plain, "linearizable", Verdict.INVALID),
            expect_verdict([*synced, *fault_runs], "linearizable"),
            require_evidence(stale_reads[0] > 0, "no plain read was stale"),
        ),
        note="The same plan runs with and without sync. One of three servers is partitioned "
        "for ten seconds, and a third of the clients read from it. With sync, that "
        "server cannot serve reads during the partition. The message count includes the "
        "sync, the read, the request to the leader, and the leader's quorum round.",
    )


def _count_mixed_reads(runs: Iterable[ExperimentRun]) -> int:
    return sum(
        run.checks["config"].data["violations"].get("mixed configuration", 0) for run in runs
    )


def _measure_ready_file(runner: ExperimentRunner) -> ClaimMeasurement:
    watched = runner.simulate_seeds("recipes/config", seeds=FEW_SEEDS)
    unwatched = runner.simulate_seeds("recipes/config-without-watch", seeds=FEW_SEEDS)
    mixed_with_watch = _count_mixed_reads(watched)
    mixed = _count_mixed_reads(unwatched)
    return ClaimMeasurement(
        paper="a client that sees the ready znode reads a complete configuration; a client "
        "that watches it is notified of its deletion before seeing any part of the "
        "next one",
        ours=f"with the watch, {mixed_with_watch} of "
        f"{sum_metric(watched, 'config', 'reads'):,} reads mixed two configurations; "
        f"without it, {mixed} of {sum_metric(unwatched, 'config', 'reads'):,}",
        how=SIMULATION,
        conditions=(
            expect_verdict(watched, "config"),
            expect_verdict(unwatched, "config", Verdict.INVALID),
            require_evidence(mixed > 0, "no read without the watch mixed two configurations"),
        ),
        note="One writer repeatedly updates a configuration of five parts with pipelined "
        "requests, while servers are partitioned, killed and paused.",
    )


def _measure_counter(runner: ExperimentRunner) -> ClaimMeasurement:
    runs = runner.simulate_seeds("recipes/counter", seeds=SEEDS)
    herd = runner.simulate("recipes/counter-herd")
    acknowledged, unknown, value = (
        sum_metric(runs, "counter", name) for name in ("increments", "unknown", "total")
    )
    bug_override = "workload.bug=counter-no-version"
    detecting_seed = find_detecting_seed(runner, "recipes/counter", bug_override, "counter", 10)
    return ClaimMeasurement(
        paper="getData and setData(version), retried after a version conflict, lose no increments",
        ours=f"{acknowledged:,} acknowledged and {unknown} indeterminate increments: the "
        f"counters total {value:,}; with 30 concurrent clients: "
        f"{herd.checks['retries'].data['refused']} attempts rejected, final value "
        f"{herd.checks['counter'].data['total']}",
        how=EXACT_COUNT,
        numbers_agree=acknowledged <= value <= acknowledged + unknown
        and herd.checks["counter"].data["total"] == 30,
        conditions=(
            expect_verdict([*runs, herd], "counter"),
            require_evidence(detecting_seed > 0, "the seeded bug was not detected"),
        ),
        note=f"The experiment consists of {len(runs)} runs with kills, partitions and pauses. "
        "Each acknowledged "
        "increment produced a distinct value. A seeded bug that omits the version "
        f"{format_detection(detecting_seed)}.",
    )


def _measure_herd_effect(runner: ExperimentRunner) -> ClaimMeasurement:
    lock_runs = [runner.simulate(f"recipes/herd-{kind}") for kind in ("simple", "scalable")]
    simple, sequential = (run.checks["messages"].data["messages"] for run in lock_runs)
    counter_run = runner.simulate("recipes/counter-herd")
    counter = counter_run.checks["retries"].data["requests"]
    torn_runs = runner.simulate_seeds("recipes/lock-no-atomicity", seeds=SEEDS)
    repair_runs = runner.simulate_seeds("recipes/lock-repair", seeds=SEEDS)
    torn_count = sum_metric(torn_runs, "atomicity", "torn")
    return ClaimMeasurement(
        paper="clients that retry a counter or watch one lock need O(n²) messages, and a "
        "queue of sequential znodes O(n); a lock is released when its holder's session "
        "ends, which can leave partial updates",
        ours=f"n = 30: simple lock {simple:,} (1.5 n² + 0.5 n), counter {counter} (n² + n), "
        f"sequential lock {sequential} (6 n − 3); the next holder saw a partial update "
        f"{torn_count} times; when holders repair them: "
        f"{sum_metric(repair_runs, 'atomicity', 'torn')} times, with "
        f"{sum_metric(repair_runs, 'atomicity', 'repaired')} repairs",
        how=EXACT_COUNT,
        numbers_agree=(simple, counter, sequential) == (1365, 930, 177),
        conditions=(
            expect_verdict(lock_runs, "messages"),
            expect_verdict([counter_run], "retries"),
            expect_verdict(torn_runs, "atomicity", Verdict.INVALID),
            expect_verdict(repair_runs, "atomicity"),
            require_evidence(torn_count > 0, "no lock holder saw a partial update"),
        ),
        note="The experiment `lock-counts` covers more clients, and "
        "docs/generated/papers/herd-effect.md derives the message counts. To test atomicity, "
        "the lock holder makes three writes, and crashes partway through them in one of seven "
        "critical sections.",
    )


CLAIMS = (
    PaperClaim(
        "zookeeper-reads",
        LECTURE,
        "claim 2 from MIT's 6.824 lectures, and sections 4.4 and 5.1 of the ZooKeeper paper",
        "All writes go through the leader and are linearizable. Any replica serves reads from "
        "its local state.",
        ("leader-load", "zookeeper-stale-reads", "zookeeper-guarantee"),
        _measure_local_reads,
    ),
    PaperClaim(
        "client-order",
        LECTURE,
        "claim 3 from MIT's 6.824 lectures, and section 2.3 of the ZooKeeper paper",
        "A client's operations execute in FIFO order, even when it changes servers.",
        ("zookeeper-pipeline", "zookeeper-moves"),
        _measure_client_order,
    ),
    PaperClaim(
        "sync",
        LECTURE,
        "claim 4 from MIT's 6.824 lectures, and sections 2.3 and 4.4 of the ZooKeeper paper",
        "A read after a sync is fresh, at the cost of a round trip to the leader.",
        ("zookeeper-stale-reads", "zookeeper-sync-reads", "leader-load"),
        _measure_sync_reads,
    ),
    PaperClaim(
        "ready-file",
        LECTURE,
        "claim 5 from MIT's 6.824 lectures, and section 2.3 of the ZooKeeper paper",
        "With a ready znode, a client reads a complete configuration or none.",
        ("recipes/config", "recipes/config-without-watch"),
        _measure_ready_file,
    ),
    PaperClaim(
        "mini-transaction",
        LECTURE,
        "claim 6 from MIT's 6.824 lectures",
        "A counter that uses getData and setData(version) loses no increments.",
        ("recipes/counter", "recipes/counter-herd"),
        _measure_counter,
    ),
    PaperClaim(
        "herd",
        LECTURE,
        "claim 7 from MIT's 6.824 lectures, and section 2.4 of the ZooKeeper paper",
        "A simple lock causes a herd effect, and a sequential lock avoids it. Neither makes "
        "updates atomic.",
        (
            "recipes/herd-simple",
            "recipes/herd-scalable",
            "recipes/counter-herd",
            "recipes/lock-no-atomicity",
            "recipes/lock-repair",
        ),
        _measure_herd_effect,
    ),
)
