"""The bundled models. `MODELS` maps the name of each one to its class."""

from __future__ import annotations

from typing import Any

from weaklink.checker.models import collections, counter, kv, lock, register

MODELS: dict[str, Any] = {
    model.name: model
    for model in (
        register.RegisterModel,
        register.CasRegisterModel,
        register.VersionedRegisterModel,
        kv.MultiRegisterModel,
        kv.KvModel,
        kv.KvAppendModel,
        kv.KvFetchAppendModel,
        kv.MultiKvModel,
        collections.AppendListModel,
        collections.SetModel,
        collections.FifoQueueModel,
        collections.StackModel,
        collections.PriorityQueueModel,
        counter.CounterModel,
        counter.UniqueIdsModel,
        lock.MutexModel,
        lock.OwnerMutexModel,
        lock.ReentrantMutexModel,
        lock.FencedLockModel,
        lock.LeasedLockModel,
        lock.SemaphoreModel,
    )
}
"""The built-in model classes, by the name that `check` and `weaklink check --model` accept."""
