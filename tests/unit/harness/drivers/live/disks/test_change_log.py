"""A change log may name too much of a file, but never too little."""

from __future__ import annotations

import os
from types import SimpleNamespace
from typing import cast

from weaklink.harness.drivers.live.disks.change_log import MAX_SPANS, ChangeLog
from weaklink.harness.drivers.live.disks.sparse_files import WHOLE_FILE


def make_status(size: int = 100, ctime: int = 0) -> os.stat_result:
    return cast("os.stat_result", SimpleNamespace(st_size=size, st_ctime_ns=ctime))


def make_collected_log() -> ChangeLog:
    log = ChangeLog()
    assert log.collect(make_status(), lambda _: False) == [WHOLE_FILE]
    return log


def test_write_is_returned_until_a_collection_follows_its_end() -> None:
    log = make_collected_log()
    log.record(1, range(10), make_status())
    log.record(2, range(20, 30), make_status())
    assert log.collect(make_status(), lambda thread: thread == 2) == [range(10), range(20, 30)]
    assert log.collect(make_status(ctime=1), lambda _: False) == [range(20, 30)]
    assert log.collect(make_status(ctime=1), lambda _: False) == []


def test_unexplained_status_means_the_whole_file() -> None:
    for status in (make_status(size=99), make_status(ctime=1)):
        assert make_collected_log().collect(status, lambda _: False) == [WHOLE_FILE]


def test_too_many_writes_mean_the_whole_file() -> None:
    log = make_collected_log()
    for offset in range(MAX_SPANS + 1):
        log.record(1, range(offset, offset + 1), make_status())
    assert log.collect(make_status(), lambda _: False) == [WHOLE_FILE]


def test_untraceable_file_is_always_whole() -> None:
    log = make_collected_log()
    log.give_up()
    for _ in range(2):
        assert log.collect(make_status(), lambda _: False) == [WHOLE_FILE]
