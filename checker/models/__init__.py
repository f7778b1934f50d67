"""The bundled models, a family a file, by the names that users give them."""

from __future__ import annotations

from typing import Any

from weaklink.checker.models import collections, counter, kv, lock, register

MODELS: dict[str, Any] = {
    model.name: model
    for model in (
        register.Register,
        register.CasRegister,
        register.VersionedRegister,
        kv.MultiRegister,
        kv.Kv,
        kv.KvAppend,
        kv.MultiKv,
        collections.AppendList,
        collections.Set,
        collections.FifoQueue,
        collections.Stack,
        collections.PriorityQueue,
        counter.Counter,
        counter.UniqueIds,
        lock.Mutex,
        lock.OwnerMutex,
        lock.ReentrantMutex,
        lock.FencedLock,
        lock.LeasedLock,
        lock.Semaphore,
    )
}
