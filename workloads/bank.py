"""The `bank` workload, which transfers money between accounts, and reads all balances.

A transfer of unknown outcome may take effect at any later time. If money moved both ways, such
transfers could explain any balance, and hide a lost one. So even accounts pay, and odd ones
receive. Money returns in a few large *refills*, and only if the accounts began with some.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Annotated, Any

from msgspec import Meta
from msgspec.structs import replace

from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.interface import Checker
from weaklink.checker.properties.bank import BankChecker, parse_balances
from weaklink.checker.properties.transfers import TransfersChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import MAX_COUNT, Count, Probability
from weaklink.harness.clients.composite_ops import RecipeCoroutine, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, OK, Op, ProcessId, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions
from weaklink.workloads.checkpoint import read_through_each_node
from weaklink.workloads.register import FeedbackGenerator, retry_final_reads
from weaklink.workloads.zookeeper_recipes.critical_section import (
    OpAdapter,
    RecipeClientWrapper,
    complete_ok,
    propagate_failure,
)

# A transfer takes at most this part of a balance, or else 1, so that refills are rare.
TRANSFERS_PER_BALANCE = 100


class BankWorkloadClient(OpAdapter):
    """A bank client that stores each account as a list of credits and debits.

    `settings` is the list of accounts.
    """

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Transfer money, or read all balances, in a single transaction."""
        if op.f == "transfer":
            amount = op.value["amount"]
            micro_ops = [
                ["append", op.value["from"], -amount],
                ["append", op.value["to"], amount],
            ]
        else:
            micro_ops = [["r", account, None] for account in self.settings]
        response: Op = yield SubOp("txn", micro_ops)
        if response.type != OK:
            return propagate_failure(op, response)
        if op.f == "transfer":
            return complete_ok(op, op.value, response)
        return complete_ok(
            op, {account: sum(deltas or ()) for _, account, deltas in response.value}, response
        )


class BankOptions(WorkloadOptions):
    """Transfer money between accounts, and check that the total and each transfer are preserved.

    Attributes:
        accounts: The number of accounts.
        read_ratio: The fraction of operations that read all accounts.
        max_transfer: The largest amount of one transfer, except one that refills an account.
        stale_reads: Allow a read to miss acknowledged transfers. Only the total is then checked,
            and money moves between any two accounts, as in Jepsen.
    """

    accounts: Annotated[int, Meta(ge=2, le=MAX_COUNT)] = 8
    read_ratio: Probability = 0.5
    max_transfer: Count = 5
    stale_reads: bool = False


def _make_transfer(source: int, target: int, amount: int) -> Op:
    return invoke("transfer", {"from": source, "to": target, "amount": amount})


class Accounts:
    """The accounts of the workload, according to the result of one read.

    Attributes:
        balances: The balance of each account. A program may number its accounts from 1, and then
            rejects transfers with account 0, so this omits those that the read does not list.
        has_funds: Whether the total is positive. Otherwise the accounts must allow overdrafts.
    """

    def __init__(self, count: int, result: Any = None) -> None:
        found = _read_balances(result) or {}
        balances = {n: found[str(n)] or 0 for n in range(count) if str(n) in found}
        if len({account % 2 for account in balances}) < 2:
            balances = {n: balances.get(n, 0) for n in range(count)}
        self.balances: Mapping[int, int] = balances
        self.has_funds = sum(balances.values()) > 0
        self.payers = [account for account in balances if account % 2 == 0]
        self.receivers = [account for account in balances if account % 2 == 1]

    def list_solvent_payers(self) -> list[int]:
        """Return the paying accounts that can afford a transfer."""
        return [payer for payer in self.payers if not self.has_funds or self.balances[payer] > 0]

    def plan_refill(self) -> Op | None:
        """Return the transfer that refills a payer with under half the average balance, if any."""
        balances = self.balances
        average = sum(balances.values()) / len(balances)
        poorest = min(self.payers, key=balances.__getitem__)
        richest = max(self.receivers, key=balances.__getitem__)
        if self.has_funds and 2 * balances[poorest] < average <= balances[richest]:
            return _make_transfer(richest, poorest, balances[richest])
        return None


class OneWayOpGenerator:
    """Generates reads, transfers from even to odd accounts, and refills.

    A refill of unknown outcome weakens the check for the rest of the run. It is therefore sent by
    the client whose read has just succeeded, and only after the previous refill has ended.
    """

    def __init__(self, options: BankOptions, rng: Random) -> None:
        self._options = options
        self._rng = rng
        self._accounts = Accounts(options.accounts)
        self._next_refill: Op | None = None
        self._refilling: ProcessId | None = None
        self._current_readers: set[ProcessId] = set()  # Their reads began after the last refill.

    def __call__(self, ctx: gen.Context) -> Op:
        """Return the next operation."""
        if refill := self._take_refill(ctx):
            return refill
        rng = self._rng
        if rng.random() < self._options.read_ratio:
            return invoke("read")
        accounts = self._accounts
        source = rng.choice(accounts.list_solvent_payers() or accounts.payers)
        limit = self._options.max_transfer
        if accounts.has_funds:
            limit = min(limit, max(1, accounts.balances[source] // TRANSFERS_PER_BALANCE))
        return _make_transfer(source, rng.choice(accounts.receivers), rng.randint(1, limit))

    def _take_refill(self, ctx: gen.Context) -> Op | None:
        refill = self._next_refill
        if refill is None or gen.fill_in_op(refill, ctx) is None:
            return None
        self._next_refill = None
        self._refilling = refill.process
        self._current_readers.clear()
        return refill

    def on_event(self, event: Op) -> None:
        """Learn the balances from a read, and plan a refill if one is needed."""
        if event.type == INVOKE:
            if event.f == "read" and self._refilling is None:
                self._current_readers.add(event.process)
        elif event.process == self._refilling:
            self._refilling = None
        elif event.process in self._current_readers:
            self._current_readers.remove(event.process)
            if event.type == OK:
                self._accounts = Accounts(self._options.accounts, event.value)
                refill = self._accounts.plan_refill()
                self._next_refill = refill and replace(refill, process=event.process)


def _make_two_way_generator(options: BankOptions, rng: Random) -> gen.Generator:
    """Return Jepsen's generator, whose transfers keep the accounts filled without any feedback."""

    def next_op(ctx: gen.Context) -> Op:
        if rng.random() < options.read_ratio:
            return invoke("read")
        source, target = rng.sample(range(options.accounts), 2)
        return _make_transfer(source, target, rng.randint(1, options.max_transfer))

    return gen.to_generator(next_op)


def _check_service(account_count: int, account: int) -> ServiceSteps:
    """Transfer money, with `account` if it can take part, and read until the balances move."""
    result = (yield ServiceStep(invoke("read"))).result
    before = _read_balances(result)
    accounts = Accounts(account_count, result)
    if payers := accounts.list_solvent_payers():
        source = account if account in payers else max(payers, key=accounts.balances.__getitem__)
        target = account if account in accounts.receivers else accounts.receivers[0]
    else:
        source = max(accounts.receivers, key=accounts.balances.__getitem__)
        target = account if account in accounts.payers else accounts.payers[0]
    yield ServiceStep(_make_transfer(source, target, 1))
    yield ServiceStep(
        invoke("read"), lambda result: before is None or _read_balances(result) != before
    )


def build_bank_workload(options: BankOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build the `bank` workload. Accounts may be overdrawn.

    The total must keep its initial value. Emulated accounts start empty. A system's own accounts
    may have initial balances, which the first read reveals.
    """
    accounts = list(range(options.accounts))
    strict: dict[str, Checker] = {} if options.stale_reads else {"transfers": TransfersChecker()}
    if options.stale_reads or not options.read_ratio:  # Refills need reads.
        generator = _make_two_way_generator(options, rng)
    else:
        source = OneWayOpGenerator(options, rng)
        generator = FeedbackGenerator(source, gen.to_generator(source))
    return Workload(
        name="bank",
        required_operations=frozenset({"txn"}),
        generator=generator,
        supports_pinned_clients=True,
        final_generator=retry_final_reads([invoke("read", node=node) for node in nodes]),
        checkpoint_reads=lambda: read_through_each_node([invoke("read")], nodes),
        judges_checkpoints=True,
        full_read="read",
        checkers={"bank": BankChecker(accounts=(), negative=True), **strict},
        emulation_checkers={"bank": BankChecker(0, accounts, negative=True), **strict},
        wrap_client=RecipeClientWrapper(BankWorkloadClient, accounts),
        workload_operations=frozenset({"transfer", "read"}),
        native_operations=frozenset({"transfer", "read"}),
        service_sequence=ServiceSequence(
            lambda account: _check_service(options.accounts, account), lambda: accounts
        ),
    )


def _read_balances(result: Any) -> dict[str, int | None] | None:
    """Return the balance of each account, or None if the checker will reject the read's result."""
    try:
        return {str(account): balance for account, balance in parse_balances(result).items()}
    except MalformedHistoryError:
        return None
