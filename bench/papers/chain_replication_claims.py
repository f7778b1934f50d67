"""Lecture claims about chain replication: order, recovery, reads, membership and sharding."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Any

from bench.papers.conclusion import require_evidence
from bench.papers.experiment import (
    EXACT_COUNT,
    LECTURE,
    SERVICE_TIMES,
    SIMULATION,
    ClaimMeasurement,
    ExperimentRun,
    ExperimentRunner,
    PaperClaim,
    count_ok_ops,
    count_reads_by_node,
    expect_verdict,
    find_stale_reads,
    format_verdicts,
    get_throughput,
    join_numbers,
)
from bench.papers.message_counts import count_messages
from weaklink.checker.interface import Verdict
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.service_check import STAGE_F, RunStage

SEEDS = range(1, 11)
CHAIN_LENGTHS = (3, 5, 7)


def _measure_write_order(runner: ExperimentRunner) -> ClaimMeasurement:
    runs = [runner.simulate("chain-order", f"nodes={n}", trace=True) for n in CHAIN_LENGTHS]
    paths_by_run = [_trace_entry_paths(run) for run in runs]
    head_sent = [count_messages(runner, "chain", f"nodes={n}").sent_by("n1") for n in CHAIN_LENGTHS]
    leader_sent = [
        count_messages(runner, "Raft", f"nodes={n}").max_sent("AppendEntries", "CommitNotice")
        for n in CHAIN_LENGTHS
    ]
    reads = sum(count_ok_ops([run], "read") for run in runs)
    tail_reads = sum(
        count_reads_by_node(run)[f"n{n}"] for run, n in zip(runs, CHAIN_LENGTHS, strict=True)
    )
    writes = sum(len(paths) for paths in paths_by_run)
    in_order = all(
        list(nodes) == [f"n{i}" for i in range(1, length + 1)]
        for paths, length in zip(paths_by_run, CHAIN_LENGTHS, strict=True)
        for nodes in paths.values()
    )
    return ClaimMeasurement(
        paper="writes enter at the head, pass through every node in order, and commit at the "
        "tail, which replies; the head sends each write once, and a Raft leader N−1 "
        "times",
        ours=f"{writes:,} writes in chains of 3, 5 and 7 nodes: "
        f"{'all' if in_order else 'NOT all'} passed through every node in order; the "
        f"tail served {tail_reads:,} of {reads:,} reads; messages sent per write: head "
        f"{join_numbers(head_sent)}, Raft leader {join_numbers(leader_sent)}",
        how=EXACT_COUNT,
        numbers_agree=in_order
        and reads == tail_reads
        and all(sent == 1 for sent in head_sent)
        and all(
            sent == 2 * (length - 1)
            for length, sent in zip(CHAIN_LENGTHS, leader_sent, strict=True)
        ),
        conditions=(
            expect_verdict(runs, "linearizable"),
            require_evidence(writes > 0 and reads > 0, "no write or no read succeeded"),
        ),
        note="The Raft leader sends each entry, and then a commit notice, to N−1 followers. "
        "The path of each write is reconstructed from a trace of all messages.",
    )


def _trace_entry_paths(run: ExperimentRun) -> dict[int, list[NodeId]]:
    """Map each log entry's sequence number to the nodes that it visited, in order."""
    visited: dict[int, dict[NodeId, None]] = defaultdict(dict)
    for event in run.trace.events:
        if event.kind == "Update" and not event.was_sent:
            for entry in event.message.entries:
                visited[entry.seq].setdefault(event.source)
                visited[entry.seq].setdefault(event.target)
    return {seq: list(nodes) for seq, nodes in visited.items()}


def _measure_recovery(runner: ExperimentRunner) -> ClaimMeasurement:
    plans = ("craq-kill-head", "craq-kill-middle", "craq-kill-tail", "craq-kill-slow")
    runs = [run for plan in plans for run in runner.simulate_seeds(plan, seeds=SEEDS)]
    writes_by_run = [_collect_acknowledged_writes(run) for run in runs]
    missing = sum(
        len(acknowledged - _collect_logged_writes(dump.log))
        for run, acknowledged in zip(runs, writes_by_run, strict=True)
        for node, dump in run.history.node_states.items()
        if node.startswith("n")
    )
    invariant_checks = sum(run.checks["invariants"].data["checked"] for run in runs)
    kills = sum(op.f == "kill" for run in runs for op in run.history.faults) // 2
    return ClaimMeasurement(
        paper="committed writes are on every node, and uncommitted writes on a prefix of the chain",
        ours=f"{kills} kills of head, middle and tail nodes: {missing} of "
        f"{sum(map(len, writes_by_run)):,} acknowledged writes missing from any node at "
        f"the end; the log prefix invariant was checked {invariant_checks:,} times, and "
        f"held in {format_verdicts(runs, 'invariants')}",
        how=SIMULATION,
        numbers_agree=missing == 0,
        conditions=(
            expect_verdict(runs, "linearizable"),
            require_evidence(kills > 0, "no node was killed"),
            require_evidence(invariant_checks > 0, "the invariants were not checked"),
        ),
        note=f"Two invariants are checked during each of {len(runs)} runs. First, a node's log is "
        "a prefix of its predecessor's log, except while the two nodes synchronize after a "
        "reconfiguration. Second, an entry that is committed on any node is in every log of the "
        "chain.",
    )


def _collect_acknowledged_writes(run: ExperimentRun) -> set[str]:
    """Return the `repr` of (key, value) for each acknowledged write. Values are unique.

    The nodes' logs are dumped after the final reads. The service check's later writes are left out.
    """
    stages = run.history.observations(STAGE_F)
    final_reads_time = next(op.time for op in stages if op.value == RunStage.FINAL_READS)
    writes = set()
    for call in run.ok_calls("write", "cas", until=final_reads_time):
        value = call.invoke.value if call.invoke.f == "write" else call.invoke.value[1]
        writes.add(repr((call.invoke.key, value)))
    return writes


def _collect_logged_writes(log: Sequence[Any]) -> set[str]:
    """Return the `repr` of (key, value) for each write in a CRAQ node's dumped log."""
    return {repr((key, value)) for _, writes, _ in log for key, _, value in writes}


def _measure_read_distribution(runner: ExperimentRunner) -> ClaimMeasurement:
    craq = runner.simulate("craq-reads", trace=True)
    plain = runner.simulate("craq-reads", "system.apportioned=false", trace=True)
    fault_runs = [
        run
        for plan in ("craq-partition", "craq-hot-keys", "craq-storm")
        for run in runner.simulate_seeds(plan, seeds=SEEDS)
    ]
    fractions = _compute_read_fractions(craq)
    plain_fractions = _compute_read_fractions(plain)
    clean_read = count_messages(runner, "CRAQ", "workload.read_ratio=1")
    return ClaimMeasurement(
        paper="any replica serves linearizable reads; read throughput grows with the chain's "
        "length",
        ours=f"reads served by head / middle / tail: CRAQ {_format_percentages(fractions)}, "
        f"plain chain {_format_percentages(plain_fractions)}; a clean read takes "
        f"{clean_read.total} messages at one node; {count_ok_ops(fault_runs, 'read'):,} "
        f"reads under faults, linearizable in {format_verdicts(fault_runs, 'linearizable')}",
        how=EXACT_COUNT,
        numbers_agree=plain_fractions == [0, 0, 1]
        and min(fractions) > 0.3
        and clean_read.total == 2,
        conditions=(expect_verdict([craq, plain, *fault_runs], "linearizable"),),
        note=f"The experiment consists of {len(fault_runs)} runs with partitions, slow links, "
        "kills and pauses. Throughput is measured separately, in `craq-figure-5`.",
    )


def _compute_read_fractions(run: ExperimentRun) -> list[float]:
    reads_by_node = count_reads_by_node(run)
    total_reads = sum(reads_by_node.values())
    return [reads_by_node[f"n{i}"] / total_reads for i in (1, 2, 3)]


def _format_percentages(fractions: Sequence[float]) -> str:
    return " / ".join(f"{fraction:.0%}" for fraction in fractions)


def _measure_split_brain(runner: ExperimentRunner) -> ClaimMeasurement:
    split_brain_runs = runner.simulate_seeds("toy-split-brain", seeds=SEEDS)
    plans = ("craq-old-tail", "chain-partition", "craq-deposed", "craq-managers")
    runs = [run for plan in plans for run in runner.simulate_seeds(plan, seeds=SEEDS)]
    stale_counts = [
        sum(len(find_stale_reads(run)) for run in group) for group in (split_brain_runs, runs)
    ]
    traced_run = runner.simulate("craq-managers", trace=True)
    chains = _collect_chains_by_epoch(traced_run)
    return ClaimMeasurement(
        paper="a chain alone does not tolerate partitions; a configuration manager, built on "
        "ZooKeeper and a Raft-like log, decides its membership",
        ours=f"two partitioned nodes without a manager: {stale_counts[0]:,} of "
        f"{count_ok_ops(split_brain_runs, 'read'):,} reads stale; chains with managers, "
        f"which are also partitioned: {stale_counts[1]} of "
        f"{count_ok_ops(runs, 'read'):,}; one traced run had {len(chains)} epochs, with "
        f"at most {max(map(len, chains.values()))} chain per epoch",
        how=SIMULATION,
        numbers_agree=stale_counts[1] == 0 and all(len(group) == 1 for group in chains.values()),
        conditions=(
            expect_verdict(split_brain_runs, "linearizable", Verdict.INVALID),
            expect_verdict(runs, "linearizable"),
            require_evidence(stale_counts[0] > 0, "no read was stale without a manager"),
            require_evidence(len(chains) > 2, "the chain was reconfigured less than twice"),
        ),
        note=f"The experiment has {len(split_brain_runs)} runs without configuration managers and "
        f"{len(runs)} runs with them. Two "
        "managers elect a leader through the ZooKeeper-like service, which has three "
        "servers that use Raft. The managers change the chain only with a version-checked "
        "write. Nodes serve requests only while they hold a lease.",
    )


def _collect_chains_by_epoch(run: ExperimentRun) -> dict[int, set[str]]:
    """Map each epoch to the distinct chain memberships that lease grants announced for it."""
    chains: dict[int, set[str]] = defaultdict(set)
    for event in run.trace.events:
        if event.kind == "LeaseGrant" and not event.was_sent:
            for config in event.message.layout.chains:
                chains[config.epoch].add(" ".join(config.nodes))
    return dict(chains)


# --- sharding: the managers assign keys to several chains

MOVE_PLANS = ("shard-move", "shard-storm")
TRANSACTION_PLANS = ("shard-txn", "shard-txn-move")


def _measure_sharding(runner: ExperimentRunner) -> ClaimMeasurement:
    own_replies, misrouted = _count_replies_by_chain(runner.simulate("shards", trace=True))
    cells = runner.run_matrix("shard-scaling")
    rates = [get_throughput(cells[(chains,)]) for chains in ("1", "2", "4")]
    move_runs = [run for plan in MOVE_PLANS for run in runner.simulate_seeds(plan, seeds=SEEDS)]
    txn_runs = [
        run for plan in TRANSACTION_PLANS for run in runner.simulate_seeds(plan, seeds=SEEDS)
    ]
    moves = sum(
        op.f == "start-move" and isinstance(op.value, dict) and op.value.get("state") == "installed"
        for run in [*move_runs, *txn_runs]
        for op in run.history.faults
    )
    per_chain = " and ".join(f"{count:,}" for _, count in sorted(own_replies.items()))
    return ClaimMeasurement(
        paper="the configuration manager assigns keys to many chains",
        ours=f"two chains served {per_chain} operations on their own keys, and {misrouted} on "
        "other keys; writes per second with 1 / 2 / 4 chains: "
        f"{' / '.join(f'{rate:,.0f}' for rate in rates)}; {moves} ranges migrated under "
        f"load; {count_ok_ops(move_runs):,} operations, linearizable in "
        f"{format_verdicts(move_runs, 'linearizable')}; {count_ok_ops(txn_runs):,} transactions, "
        f"strictly serializable in {format_verdicts(txn_runs, 'transactions')}",
        how=SERVICE_TIMES,
        numbers_agree=misrouted == 0
        and len(own_replies) == 2
        and rates[1] > 1.8 * rates[0]
        and rates[2] > 1.8 * rates[1],
        conditions=(
            expect_verdict(move_runs, "linearizable"),
            expect_verdict(txn_runs, "transactions"),
            require_evidence(moves > 0, "no range was migrated"),
        ),
        note="The experiment checks that each reply comes from the chain to which the manager "
        f"assigned the key. Its {len(move_runs) + len(txn_runs)} runs with faults include key "
        "migrations, partitions, kills, "
        "pauses and lossy links. "
        "In the throughput measurement, an update takes"
        " an arbitrary 5 ms at "
        "each node; the claim is only that throughput doubles with the number of chains.",
        data={"writes_per_s": rates, "moves": moves},
    )


def _count_replies_by_chain(run: ExperimentRun) -> tuple[Counter[int], int]:
    """Count the replies that came from the chain that owns the key, and those that did not.

    Returns:
        The number of correctly routed replies by chain index, and the number of misrouted replies.
    """
    layout: Any = None
    keys: dict[tuple[str, int], Any] = {}
    own_replies: Counter[int] = Counter()
    misrouted = 0
    for event in run.trace.events:
        if event.kind == "LeaseGrant":
            layout = event.message.layout
        elif event.kind == "Request" and event.source[0] == "c":
            keys[event.message.client, event.message.id] = event.message.key
        elif event.kind == "Reply" and not event.was_sent and event.target[0] == "c":
            chain_index = layout.chain_id_for_key(keys[event.target, event.message.id])
            if event.source in layout.chains[chain_index].nodes:
                own_replies[chain_index] += 1
            else:
                misrouted += 1
    return own_replies, misrouted


CLAIMS = (
    PaperClaim(
        "chain-order",
        LECTURE,
        "claim 8 from MIT's 6.824 lectures, and section 2 of the Chain Replication paper",
        "Writes travel from the head to the tail, which commits and replies. The head sends each "
        "write once.",
        ("chain-order", "leader-load"),
        _measure_write_order,
    ),
    PaperClaim(
        "chain-recovery",
        LECTURE,
        "claim 9 from MIT's 6.824 lectures, and section 3 of the Chain Replication paper",
        "Committed writes survive on every node. Uncommitted writes are on a prefix of the chain.",
        ("craq-kill-head", "craq-kill-middle", "craq-kill-tail", "craq-kill-slow"),
        _measure_recovery,
    ),
    PaperClaim(
        "craq-reads",
        LECTURE,
        "claim 10 from MIT's 6.824 lectures, and section 2.3 of the CRAQ paper",
        "Any CRAQ replica serves reads, and the reads are still linearizable.",
        ("craq-reads", "craq-partition", "craq-hot-keys", "craq-storm"),
        _measure_read_distribution,
    ),
    PaperClaim(
        "configuration-manager",
        LECTURE,
        "claim 11 from MIT's 6.824 lectures, and section 3 of the Chain Replication paper",
        "Neither chain replication nor CRAQ tolerates partitions without an external service "
        "that decides membership.",
        ("toy-split-brain", "craq-old-tail", "chain-partition", "craq-deposed", "craq-managers"),
        _measure_split_brain,
    ),
    PaperClaim(
        "sharding",
        LECTURE,
        "claim 12 from MIT's 6.824 lectures, and section 3 of the CRAQ paper",
        "The configuration manager shards keys across many chains.",
        ("shards", "shard-scaling", *MOVE_PLANS, *TRANSACTION_PLANS),
        _measure_sharding,
    ),
)
