"""Real-time delays at points where threads and child processes could race do not change a run."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

import pytest

from apps.tests.support.simulated_program import run_on_simulated_host
from weaklink.harness.drivers.live.native.native_build import ensure_built

pytestmark = pytest.mark.skipif(
    shutil.which("cc") is None, reason="needs a C compiler: apt-get install gcc"
)

# After a thread calls `dawdle`, it sleeps whenever it releases the GIL, and when it exits.
DELAY_SHIM_SOURCE = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <sys/select.h>

static __thread long delay_us;
static void nap(void *us) { select(0, 0, 0, 0, &(struct timeval){0, (long)us}); }

void dawdle(int us) {
    pthread_key_t key;
    pthread_key_create(&key, nap);
    pthread_setspecific(key, (void *)(delay_us = us));
}

int pthread_mutex_unlock(pthread_mutex_t *lock) {
    static int (*real)(pthread_mutex_t *);
    if (!real) real = dlsym(RTLD_NEXT, "pthread_mutex_unlock");
    int error = real(lock);
    if (delay_us) nap((void *)delay_us);
    return error;
}
"""
PROLOGUE = """
import ctypes, platform, subprocess, threading, time
dawdle, delay_us = ctypes.PyDLL(None).dawdle, int(open("delay").read()) * 20_000
"""
# Prints a fingerprint of the free memory addresses.
EPILOGUE = "print(hash(tuple(map(id, [bytes(size) for size in range(2, 2000)]))))"
PROGRAMS = {
    "a thread ends": """
for _ in range(3):
    thread = threading.Thread(target=dawdle, args=[delay_us])
    thread.start(), thread.join(), print(thread.ident)
""",
    "a thread yields, and then spins on the clock": """
threading.Thread(target=lambda: [time.sleep(1), time.sleep(9)], daemon=True).start()
dawdle(delay_us), time.sleep(2), dawdle(0)
print(len([*iter(lambda now=time.time(): time.time() == now, False)]))
""",
    "platform.processor() starts a child, as under Celery": """
print(platform.processor())
""",
    "a helper process writes more than a pipe holds": """
threading.Thread(target=lambda: [time.sleep(0), print("the other thread")]).start()
print(len(subprocess.check_output("ldconfig")))
""",
}
CHILD_SCRIPTS = {
    # The sleep exceeds the time that the simulator waits for a child without output.
    "uname": '[ "$(cat delay)" = 1 ] && sleep 1.2; echo x86',
    "ldconfig": 'head -c 99999 /dev/zero; [ "$(cat delay)" = 1 ] && sleep 1.2; echo',
}


@pytest.mark.parametrize("name", PROGRAMS)
def test_real_time_delay_does_not_change_the_run(name: str, tmp_path: Path) -> None:
    (tmp_path / "dawdling.c").write_text(DELAY_SHIM_SOURCE)
    for child, script in CHILD_SCRIPTS.items():
        (tmp_path / child).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / child).chmod(0o755)
    environment = {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "LD_PRELOAD": str(ensure_built(tmp_path / "dawdling.c", shared=True)),
    }
    command = [sys.executable, "-c", PROLOGUE + PROGRAMS[name] + EPILOGUE]

    def run_with_delay(delay: int) -> str:
        (tmp_path / "delay").write_text(str(delay))
        (tmp_path / "log").write_text("")
        run_on_simulated_host(
            tmp_path / "log", command, environment=environment, directory=str(tmp_path)
        )
        return (tmp_path / "log").read_text()

    assert "Traceback" not in run_with_delay(0)  # This first run also fills the bytecode cache.
    assert run_with_delay(0) == run_with_delay(1)
