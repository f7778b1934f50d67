"""Repeated exits are a crash loop only if no fault explains them."""

from __future__ import annotations

from weaklink.harness.drivers.live.programs.crash_loops import CrashLoopDetector


def crash(detector: CrashLoopDetector, start_s: float, lifetime_s: float = 1) -> bool:
    detector.record_start("worker", start_s)
    return detector.record_exit("worker", start_s + lifetime_s)


def test_third_unexplained_exit_is_reported_once() -> None:
    detector = CrashLoopDetector()
    assert [crash(detector, at) for at in (0, 2, 4, 6)] == [False, False, True, False]


def test_loop_that_outlasts_the_aftermath_of_a_fault_is_reported() -> None:
    detector = CrashLoopDetector()
    detector.record_fault(0)
    assert [at for at in range(0, 20, 2) if crash(detector, at)] == [14]


def test_fault_explains_the_delayed_exit_of_a_process_that_lived_through_it() -> None:
    detector = CrashLoopDetector()
    for at in range(0, 500, 100):
        detector.record_start("worker", at)
        detector.record_fault(at + 20)
        assert not detector.record_exit("worker", at + 80)


def test_exit_that_is_reported_repeatedly_counts_once() -> None:
    detector = CrashLoopDetector()
    crash(detector, 0)
    assert not any(detector.record_exit("worker", 1) for _ in range(3))


def test_node_is_watched_until_it_outlives_its_previous_process() -> None:
    detector = CrashLoopDetector()
    assert not detector.is_undecided(0)
    crash(detector, 0, lifetime_s=4)
    assert detector.is_undecided(9.5) and not detector.is_undecided(12)


def test_fault_explains_exits_for_the_whole_recovery_time() -> None:
    detector = CrashLoopDetector(recovery_time_s=30)
    detector.record_fault(0)
    assert [at for at in range(1, 40, 2) if crash(detector, at)] == [35]


def test_loop_during_stalls_is_neither_reported_nor_excused() -> None:
    detector = CrashLoopDetector()
    detector.record_stall(0)
    assert not any(crash(detector, at) for at in (0, 2))
    assert detector.count_doubtful_loops() == {}
    assert not crash(detector, 20)
    assert detector.count_doubtful_loops() == {"worker": 3}


def test_loop_that_outlasts_the_stalls_is_reported_without_a_doubt() -> None:
    detector = CrashLoopDetector()
    detector.record_stall(0)
    assert [at for at in range(0, 20, 2) if crash(detector, at)] == [14]
    assert detector.count_doubtful_loops() == {}


def test_another_fault_explains_exits_during_stalls() -> None:
    detector = CrashLoopDetector()
    detector.record_stall(0)
    detector.record_fault(0)
    assert not any(crash(detector, at) for at in (0, 2, 4))
    assert detector.count_doubtful_loops() == {}
