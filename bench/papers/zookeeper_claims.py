"""What the lectures claim of ZooKeeper: reads, order, sync, and what is built of znodes."""

from __future__ import annotations

from collections.abc import Iterable

from bench.papers.experiment import (
    EXACT_COUNT,
    LECTURE,
    SIMULATION,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    PaperClaim,
    all_have_verdict,
    count_ok_ops,
    find_detecting_seed,
    find_stale_reads,
    join_numbers,
    sum_metric,
)
from bench.papers.message_counts import count_messages
from weaklink.harness.contracts.checker import Verdict

SEEDS, FEW_SEEDS = range(1, 11), range(1, 6)
ENSEMBLE_SIZES = (3, 5, 7)


def _measure_local_reads(runner: ExperimentRunner) -> ClaimMeasurement:
    def make_overrides(read_ratio: int) -> list[str]:
        return [f"workload.read_ratio={read_ratio}"]

    plan = "messages-zookeeper"
    reads = [count_messages(runner, plan, f"nodes={n}", *make_overrides(1)) for n in ENSEMBLE_SIZES]
    writes = [
        count_messages(runner, plan, f"nodes={n}", *make_overrides(0)) for n in ENSEMBLE_SIZES
    ]
    partition_runs = runner.simulate_seeds("zookeeper-stale-reads", seeds=SEEDS)
    stale_reads, total_reads = (
        sum(len(find_stale_reads(run)) for run in partition_runs),
        count_ok_ops(partition_runs, "read"),
    )
    guarantee_runs = runner.simulate_seeds("zookeeper-guarantee", seeds=SEEDS)
    valid_runs = sum(all_have_verdict([run], "zookeeper") for run in guarantee_runs)
    leader_sent = [counts.max_sent("AppendEntries", "CommitNotice") for counts in writes]
    return ClaimMeasurement(
        paper="writes go through the leader; a read asks nobody else, and may be old; more servers "
        "add read throughput, not write throughput",
        ours=f"with 3, 5, 7 servers a read takes {join_numbers(counts.total for counts in reads)} messages, its "
        f"request and its answer; a write takes {join_numbers(counts.total for counts in writes)}, of which the "
        f"leader sends {join_numbers(leader_sent)}; {stale_reads:,} of {total_reads:,} reads were old while one server was cut "
        f"off; writes linearizable in {valid_runs} of {len(guarantee_runs)} runs under faults",
        how=EXACT_COUNT,
        holds=all(counts.total == 2 for counts in reads)
        and all(m == 2 * (n - 1) for n, m in zip(ENSEMBLE_SIZES, leader_sent, strict=True))
        and stale_reads > 0
        and all_have_verdict(guarantee_runs, "zookeeper"),
        note="Messages an operation of one client at a follower, counted; the leader's share of a "
        "write grows with the servers, so each server that is added can answer as many reads as "
        "any other, and makes each write dearer. What is old: answered from a zxid before that of "
        "a write of the same key that had been acknowledged before the read began.",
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
    in_order = all_have_verdict(runs, "zookeeper")
    return ClaimMeasurement(
        paper="a client's operations in the order it asked; its reads never go back, on whatever "
        "server; it reads its own writes",
        ours=f"{operations:,} operations, up to 6 of a session under way at once, {moves} moves of "
        f"sessions between servers: {'none' if in_order else 'SOME'} out of order",
        how=SIMULATION,
        holds=in_order and moves > 0 and all(detecting_seeds.values()),
        note=f"{len(runs)} runs under kills, partitions and slow links, judged by the checker "
        "`zookeeper`. That it would see the contrary: with the mistake planted "
        + " and ".join(
            f"`{bug}` is caught with seed {seed}" for bug, seed in detecting_seeds.items()
        )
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
        count_messages(
            runner, "messages-zookeeper", "workload.read_ratio=1", f"workload.{mode}"
        ).total
        for mode in ("read_mode=plain", "read_mode=sync")
    ]
    return ClaimMeasurement(
        paper="sync and then a read gives a fresh value, for a round through the leader",
        ours=f"plain reads: {stale_reads[0]:,} of {total_reads[0]:,} old; after sync: {stale_reads[1]} of {total_reads[1]:,}, "
        f"and {stale_reads[2]} of {total_reads[2]:,} under partitions of every shape; messages a read at a "
        f"follower of three: {messages[0]} plain, {messages[1]} with sync",
        how=EXACT_COUNT,
        holds=stale_reads[0] > 0
        and stale_reads[1] == stale_reads[2] == 0
        and all_have_verdict(plain, "linearizable", Verdict.INVALID)
        and all_have_verdict([*synced, *fault_runs], "linearizable")
        and messages[1] > messages[0],
        note="The same plan and the same fault with and without sync: one of three servers is cut "
        "off for ten seconds, and a third of the clients read there. With sync that server cannot "
        "answer meanwhile. The price is that of sync and read: to the leader, its round to "
        "the followers and their answers, and back.",
    )


def _count_mixed_reads(runs: Iterable[ExperimentRun]) -> int:
    return sum(
        run.checks["config"].data["violations"].get("mixed configuration", 0) for run in runs
    )


def _measure_ready_file(runner: ExperimentRunner) -> ClaimMeasurement:
    watched = runner.simulate_seeds("recipes/config", seeds=FEW_SEEDS)
    unwatched = runner.simulate_seeds("recipes/config-without-watch", seeds=FEW_SEEDS)
    mixed_with_watch, mixed = _count_mixed_reads(watched), _count_mixed_reads(unwatched)
    return ClaimMeasurement(
        paper="whoever sees Ready reads the whole configuration; who watches it hears of its "
        "deletion before any part of the next",
        ours=f"with the watch {mixed_with_watch} of {sum_metric(watched, 'config', 'reads'):,} reads were a mix of two "
        f"configurations; without it {mixed} of {sum_metric(unwatched, 'config', 'reads'):,}",
        how=SIMULATION,
        holds=all_have_verdict(watched, "config")
        and all_have_verdict(unwatched, "config", Verdict.INVALID)
        and mixed > 0,
        note="Five parts, changed again and again by one writer with all requests outstanding at "
        "once, while servers are cut off, killed and paused.",
    )


def _measure_counter(runner: ExperimentRunner) -> ClaimMeasurement:
    runs = runner.simulate_seeds("recipes/counter", seeds=SEEDS)
    herd = runner.simulate("recipes/counter-herd")
    acknowledged, unknown, value = (
        sum_metric(runs, "counter", name) for name in ("made", "unknown", "total")
    )
    bug_override = "workload.bug=counter-no-version"
    detecting_seed = find_detecting_seed(runner, "recipes/counter", bug_override, "counter", 10)
    return ClaimMeasurement(
        paper="getData, then setData(version), again after a version error: nothing is lost",
        ours=f"{acknowledged:,} acknowledged increments and {unknown} without an answer: the "
        f"counters stand at {value:,}; 30 clients at once: "
        f"{herd.checks['retries'].data['refused']} tries refused, "
        f"counted to {herd.checks['counter'].data['total']}",
        how=EXACT_COUNT,
        holds=all_have_verdict([*runs, herd], "counter")
        and acknowledged <= value <= acknowledged + unknown
        and herd.checks["counter"].data["total"] == 30
        and detecting_seed > 0,
        note=f"{len(runs)} runs under kills, partitions and pauses. Each acknowledged increment "
        "made a value of its own. With the version left out (a planted mistake) the checker says "
        f"lost increments with seed {detecting_seed}.",
    )


def _measure_herd_effect(runner: ExperimentRunner) -> ClaimMeasurement:
    simple = runner.simulate("recipes/herd-simple").checks["messages"].data["messages"]
    sequential = runner.simulate("recipes/herd-scalable").checks["messages"].data["messages"]
    counter = runner.simulate("recipes/counter-herd").checks["retries"].data["requests"]
    torn_runs = runner.simulate_seeds("recipes/lock-no-atomicity", seeds=SEEDS)
    repair_runs = runner.simulate_seeds("recipes/lock-repair", seeds=SEEDS)
    torn_count = sum_metric(torn_runs, "atomicity", "torn")
    return ClaimMeasurement(
        paper="many that retry a counter, or watch one lock: O(n²) messages; a queue of "
        "sequential znodes: O(n). A lock ends with its holder's session and leaves half-done work",
        ours=f"n = 30: simple lock {simple:,} (1.5 n² + 0.5 n), counter {counter} (n² + n), "
        f"sequential lock {sequential} (6 n − 3); half-done work seen by the next holder {torn_count} times; "
        f"where holders repair it: {sum_metric(repair_runs, 'atomicity', 'torn')} times, "
        f"{sum_metric(repair_runs, 'atomicity', 'repaired')} repairs",
        how=EXACT_COUNT,
        holds=(simple, counter, sequential) == (1365, 930, 177)
        and torn_count > 0
        and all_have_verdict(torn_runs, "atomicity", Verdict.INVALID)
        and all_have_verdict(repair_runs, "atomicity"),
        note="The row lock-counts has larger n, docs/benchmarks/herd-effect.md each term. Holders die half-way "
        "through three writes in one of seven turns.",
    )


CLAIMS = (
    PaperClaim(
        "zookeeper-reads",
        LECTURE,
        "lectures 2; ZooKeeper 4.4, 5.1",
        "All writes go through the leader and are linearizable; any replica answers reads from its "
        "own state.",
        ("messages-zookeeper", "zookeeper-stale-reads", "zookeeper-guarantee"),
        _measure_local_reads,
    ),
    PaperClaim(
        "client-order",
        LECTURE,
        "lectures 3; ZooKeeper 2.3",
        "FIFO client order, also when a client changes server.",
        ("zookeeper-pipeline", "zookeeper-moves"),
        _measure_client_order,
    ),
    PaperClaim(
        "sync",
        LECTURE,
        "lectures 4; ZooKeeper 2.3, 4.4",
        "sync then read is fresh, at the price of a leader round.",
        ("zookeeper-stale-reads", "zookeeper-sync-reads", "messages-zookeeper"),
        _measure_sync_reads,
    ),
    PaperClaim(
        "ready-file",
        LECTURE,
        "lectures 5; ZooKeeper 2.3",
        "The Ready file: a whole configuration or none.",
        ("recipes/config", "recipes/config-without-watch"),
        _measure_ready_file,
    ),
    PaperClaim(
        "mini-transaction",
        LECTURE,
        "lectures 6",
        "A counter incremented by getData and setData(version) loses nothing.",
        ("recipes/counter", "recipes/counter-herd"),
        _measure_counter,
    ),
    PaperClaim(
        "herd",
        LECTURE,
        "lectures 7; ZooKeeper 2.4",
        "The herd effect, the lock without it, and that a lock gives no atomicity.",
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
