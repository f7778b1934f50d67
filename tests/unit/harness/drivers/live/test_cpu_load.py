"""The CPU load of a live run."""

from weaklink.harness.drivers.live.cpu_load import CpuLoadMeter, CpuTimes


def test_time_without_requests_does_not_lower_the_load() -> None:
    readings = [CpuTimes(0, 0, 0, 0), CpuTimes(1, 0.9, 100, 200), CpuTimes(6, 1, 110, 1_200)]
    meter = CpuLoadMeter(lambda: readings.pop(0))
    meter.note_invocation()
    meter.start_interval()
    meter.start_interval()
    assert meter.collect_metrics() == {"controller_cpu": 0.9, "machine_cpu": 0.5}
