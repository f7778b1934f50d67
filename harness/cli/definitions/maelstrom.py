"""Define `weaklink maelstrom test`, which takes the options of Maelstrom's command."""

from __future__ import annotations

from pathlib import Path

import click

from weaklink.harness.cli.definitions.shared import (
    define_command,
    json_option,
    parse_seed,
    results_dir_option,
)
from weaklink.harness.cli.global_options import quiet_option, verbose_option
from weaklink.harness.cli.help_format import SectionedGroup, argument


@click.group("maelstrom", cls=SectionedGroup)
@quiet_option
@verbose_option
def maelstrom_app() -> None:
    """Test a program written for Maelstrom."""


@define_command(
    "weaklink maelstrom test -w broadcast --bin ./node --time-limit 20 --nemesis partition",
    name="test",
)
@click.option("--bin", required=True, metavar="FILE", help="The program that implements a node.")
@argument("args", nargs=-1, metavar="[-- ARG...]", help="Arguments for the program.")
@click.option(
    "-w",
    "--workload",
    default="lin-kv",
    metavar="NAME",
    help="The workload: broadcast, echo, g-counter, g-set, kafka, lin-kv, pn-counter, "
    "txn-list-append, txn-rw-register or unique-ids.",
)
@click.option(
    "--node-count",
    type=click.IntRange(min=1, max=100),
    default=5,
    metavar="INTEGER",
    help="Number of nodes.",
)
@click.option(
    "--time-limit", default="60", metavar="SECONDS", help="Workload duration of each run."
)
@click.option(
    "--rate",
    type=click.FloatRange(min=0.01),
    default=5.0,
    metavar="NUMBER",
    help="Operations per second, over all clients.",
)
@click.option(
    "--concurrency",
    default="1n",
    metavar="NUMBER",
    help="Number of clients. 2n means two per node.",
)
@click.option(
    "--latency",
    type=click.FloatRange(min=0),
    default=0.0,
    metavar="MS",
    help="Mean latency between nodes, in milliseconds.",
)
@click.option(
    "--latency-dist",
    default="constant",
    metavar="NAME",
    help="Latency distribution: constant, uniform or exponential.",
)
@click.option(
    "--nemesis",
    default="",
    metavar="FAULT,...",
    help="Faults to inject: partition, one-way, ring, kill, pause, slow, lossy or double.",
)
@click.option(
    "--nemesis-interval", default="10", metavar="SECONDS", help="Mean time between faults."
)
@click.option(
    "--availability",
    metavar="total|FRACTION",
    help="Fraction of operations that must succeed, such as 0.9.",
)
@click.option(
    "--consistency-models",
    metavar="MODEL,...",
    help="Consistency models that transactions must satisfy, such as read-committed.",
)
@click.option("--key-count", type=int, metavar="INTEGER", help="Number of keys in use at a time.")
@click.option(
    "--max-txn-length",
    type=int,
    metavar="INTEGER",
    help="Maximum number of operations in a transaction.",
)
@click.option(
    "--max-writes-per-key",
    type=int,
    metavar="INTEGER",
    help="Number of writes after which a key is replaced.",
)
@click.option(
    "--topology",
    metavar="NAME",
    help="Broadcast topology: grid, line, total, tree, tree3 or tree4.",
)
@click.option(
    "--log-stderr", is_flag=True, help="Ignored. Standard error is saved in NODE/node.log."
)
@click.option(
    "--log-net-send", is_flag=True, help="Ignored. Messages are saved in messages.jsonl.gz."
)
@click.option(
    "--log-net-recv", is_flag=True, help="Ignored. Messages are saved in messages.jsonl.gz."
)
@click.option(
    "--test-count",
    type=click.IntRange(min=1),
    default=1,
    metavar="INTEGER",
    help="Number of runs, with consecutive seeds.",
)
@click.option(
    "--seed",
    default=0,
    type=parse_seed,
    metavar="SEED",
    help="First seed: an integer or a commit hash.",
)
@results_dir_option
@json_option
def maelstrom_test(
    bin: str,
    args: tuple[str, ...],
    workload: str,
    node_count: int,
    time_limit: str,
    rate: float,
    concurrency: str,
    latency: float,
    latency_dist: str,
    nemesis: str,
    nemesis_interval: str,
    availability: str | None,
    consistency_models: str | None,
    key_count: int | None,
    max_txn_length: int | None,
    max_writes_per_key: int | None,
    topology: str | None,
    log_stderr: bool,
    log_net_send: bool,
    log_net_recv: bool,
    test_count: int,
    seed: int,
    results_dir: Path,
    json: bool,
) -> int:
    """Run a Maelstrom workload against a program, and check the history.

    The options are compatible with those of Maelstrom's `test` command.
    """
    flags = {name: value for name, value in locals().items() if name != "json"}
    from weaklink.harness.build.maelstrom_plan import MaelstromFlags
    from weaklink.harness.cli.commands import maelstrom as commands

    return commands.run_maelstrom_test(MaelstromFlags(**flags), as_json=json)


maelstrom_app.add_command(maelstrom_test)
