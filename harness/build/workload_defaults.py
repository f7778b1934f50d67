"""Choose the defaults of a workload that depend on the system, or on the rest of the plan."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.build import components
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System, is_import_path
from weaklink.harness.interfaces.workload import Workload, omit_znode_delete
from weaklink.harness.plan.schema import Plan

DELETE_RATIO = 0.2
CAS_RATIO = 0.5
COLD_RATIO = 0.15
_REGISTER_WORKLOADS = ("register", "cas-register")
_KEY_OPTIONS = frozenset({"keys", "writes_per_key", "key_distribution"})
# Only in their requests can `{key}` be seen. Other clients may ignore the key, or need a row.
_TEMPLATE_PROTOCOLS = frozenset({"http", "redis", "text"})
# With these, a program may have only the keys that they create.
_SETUP_OPTIONS = ("files", "form", "init", "on_each_start", "post_start")


def apply_defaults(
    plan: Plan, system: System, workload: Workload, nodes: Sequence[NodeId]
) -> Workload:
    """Return the plan's `workload`, or another if a default applies that the plan does not set."""
    if workload.rounds:
        workload.rounds.bind(system)
    return _rebuild(plan, workload, nodes, _choose_defaults(plan, system, workload))


def infer_defaults(
    plan: Plan, history: History, workload: Workload, nodes: Sequence[NodeId]
) -> Workload:
    """Work like `apply_defaults` for a saved run, whose system is code that may not be imported."""
    if plan.workload.name not in _REGISTER_WORKLOADS:
        return workload
    sent = {call.invoke.f for call in history.calls} - workload.required_operations
    defaults = {"delete_ratio": DELETE_RATIO} if "delete" in sent else {}
    if "cas" in sent:
        defaults["cas_ratio"] = CAS_RATIO
    return _rebuild(plan, workload, nodes, defaults)


def record_promises(plan: Plan, system: System) -> Plan:
    """Return a plan whose workload states the guarantees that it would take from the system."""
    spec = plan.workload
    promises = _choose_promises(plan, system)
    added = {key: value for key, value in promises.items() if spec.options.get(key) is None}
    return replace(plan, workload=replace(spec, options={**spec.options, **added}))


def _rebuild(
    plan: Plan, workload: Workload, nodes: Sequence[NodeId], defaults: Mapping[str, Any]
) -> Workload:
    spec = plan.workload
    added = {key: value for key, value in defaults.items() if spec.options.get(key) is None}
    if not added:
        return workload
    spec = replace(spec, options={**spec.options, **added})
    adapted = components.create_workload(replace(plan, workload=spec), nodes)
    # The thresholds count only what the plan asked for. The service check needs the rest to work.
    counted = workload.workload_operations or workload.required_operations
    return replace(adapted, workload_operations=counted)


def _choose_defaults(plan: Plan, system: System, workload: Workload) -> dict[str, Any]:
    name = plan.workload.name
    defaults = _choose_promises(plan, system)
    if plan.ops is not None:
        return defaults
    if name in _REGISTER_WORKLOADS:
        return _choose_register_defaults(plan, system)
    if _sends_deletes(plan, system):
        defaults["delete_ratio"] = DELETE_RATIO
    has_free_keys = plan.has_episodes and "keys" not in plan.workload.options
    if name in ("counter", "queue") and has_free_keys and _creates_keys(plan, system, workload):
        defaults["renew_keys"] = True
    return defaults


def _is_users_program(system: System) -> bool:
    return isinstance(system, ExternalSystem) and not system.declares_refusals


def _list_users_operations(plan: Plan, system: System) -> frozenset[str]:
    """Return the operations that the user's own code or requests implement."""
    if _is_users_program(system) or is_import_path(plan.system.name):
        return omit_znode_delete(system.supports)
    if isinstance(system, ExternalSystem):
        return system.client_settings.user_defined_operations
    return frozenset()


def _list_keyless_operations(system: System) -> frozenset[str]:
    if isinstance(system, ExternalSystem):
        return system.client_settings.keyless_operations
    return frozenset()


def _sends_deletes(plan: Plan, system: System) -> bool:
    """Return whether the user's client defines the deletion of `set` or `kv`."""
    defined = _list_users_operations(plan, system)
    keyless = _list_keyless_operations(system)
    if plan.workload.name == "set":
        return "remove" in defined and ("add" in keyless or "remove" not in keyless)
    if plan.workload.name == "kv":
        # A key with both deletes and compare-and-sets can take very long to check.
        options = plan.workload.options
        is_checkable = options.get("cas_ratio") == 0 and "read_mode" not in options
        return is_checkable and "delete" in defined - keyless
    return False


def _creates_keys(plan: Plan, system: System, workload: Workload) -> bool:
    """Return whether any key names a counter or a queue, and not only those that were set up."""
    if workload.for_system(system.supports).wrap_client:  # They are stored as lists.
        return True
    options = plan.system.options
    client = options.get("client")
    has_templates = isinstance(client, Mapping) and not _TEMPLATE_PROTOCOLS.isdisjoint(client)
    has_keys = workload.native_operations.isdisjoint(_list_keyless_operations(system))
    return has_templates and has_keys and not any(map(options.get, _SETUP_OPTIONS))


def _choose_promises(plan: Plan, system: System) -> dict[str, Any]:
    name = plan.workload.name
    options = plan.workload.options
    capabilities = system.capabilities
    if name in ("append", "rw-register") and capabilities.isolation_level:
        return {"level": capabilities.isolation_level}
    if name == "queue" and capabilities.redelivers_messages:
        return {"duplicates": True}
    if name in ("set", "bank") and capabilities.has_stale_reads:
        return {"stale_reads": True}
    if name == "counter" and capabilities.has_stale_reads:
        is_stricter = plan.ops is not None or {"monotonic_reads", "stale_reads"} & options.keys()
        return {"monotonic_reads": False} if is_stricter else {"stale_reads": True}
    return {}


def _choose_register_defaults(plan: Plan, system: System) -> dict[str, Any]:
    """Send each operation that the user's client defines, and use cold keys.

    A built-in system gets deletes and cold keys only with episodes, because its other plans are
    tuned to find one bug, or measure performance.
    """
    options = plan.workload.options
    is_users_program = _is_users_program(system)
    has_users_client = is_users_program or is_import_path(plan.system.name)
    supports = omit_znode_delete(system.supports)
    keyless = _list_keyless_operations(system)
    if "write" not in keyless:  # Such a `delete` may clear the whole store.
        supports -= keyless
    defaults: dict[str, Any] = {}
    if "delete" in supports and (has_users_client or plan.has_episodes):
        defaults["delete_ratio"] = DELETE_RATIO
    # Compare-and-sets would take keys away from the deletes that a plan asks for.
    allows_cas = not (options.get("level") or options.get("delete_ratio"))
    if "cas" in supports and has_users_client and plan.workload.name == "register" and allows_cas:
        defaults["cas_ratio"] = CAS_RATIO
    if defaults.keys() - options.keys():
        defaults["separate_deletes"] = True
    if (is_users_program or plan.has_episodes) and _KEY_OPTIONS.isdisjoint(options):
        defaults["cold_ratio"] = COLD_RATIO
    return defaults
