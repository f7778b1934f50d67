"""Run commands in Debian's User-mode Linux, for tests that the host kernel cannot support.

The guest is an ordinary process that needs neither root nor hardware virtualization, and boots in
two seconds. It sees the host's files through an overlay, so its writes stay in memory.
"""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

UML_EXECUTABLE = Path("/usr/bin/linux.uml")
INSTALL_HINT = "apt-get install user-mode-linux kmod"
GUEST_MEMORY = "2G"
# The guest kernel keeps open every host file that it has read.
RAISE_FILE_LIMIT = 'ulimit -n "$(ulimit -Hn)" && exec "$0" "$@"'
BOOT_GRACE_S = 20.0  # Allowance for boot and shutdown.
INIT_SCRIPT = """\
#!/bin/sh
export PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/tmp PYTHONDONTWRITEBYTECODE=1
mount -t proc proc /proc
modules=/usr/lib/uml/modules/$(uname -r)
insmod $modules/kernel/fs/overlayfs/overlay.ko
mount -t tmpfs tmpfs /mnt
mkdir /mnt/changes /mnt/work /mnt/root
mount -t overlay -o lowerdir=/,upperdir=/mnt/changes,workdir=/mnt/work root /mnt/root
cd /mnt/root
mkdir -p lib/modules old
ln -sfn $modules lib/modules/
pivot_root . old
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev
mkdir -p /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
mount -t tmpfs tmpfs /run
ip link set lo up
rm -f /root/.bashrc /root/.profile /root/.bash_profile  # These are slow in the guest.
cd {cwd}
timeout {limit:.0f} sh {directory}/command
echo "{marker}$?"
echo o > /proc/sysrq-trigger
sleep 10
"""
EXIT_MARKER = "the command ended with "


def run_in_guest(command: str, directory: Path, timeout_s: float) -> tuple[int, str]:
    """Run a shell command as root in the guest, and return its exit code and output.

    The exit code is 124 if the command exceeds `timeout_s`, and -9 if the guest kernel hangs and
    has to be killed.
    """
    (directory / "command").write_text(command)
    init = directory / "init"
    init.write_text(
        INIT_SCRIPT.format(directory=directory, cwd=Path.cwd(), limit=timeout_s, marker=EXIT_MARKER)
    )
    init.chmod(0o755)
    argv = [
        "sh", "-c", RAISE_FILE_LIMIT, UML_EXECUTABLE, f"mem={GUEST_MEMORY}",
        f"uml_dir={directory}/uml", "rootfstype=hostfs", "rootflags=/", "ro", f"init={init}",
        "quiet", "con=null", "con0=null,fd:1",
    ]  # fmt: skip
    with subprocess.Popen(
        argv,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    ) as process:
        try:
            output, _ = process.communicate(timeout=timeout_s + BOOT_GRACE_S)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            output, _ = process.communicate()
    text = output.decode(errors="replace")
    command_output, _, code = text.rpartition(EXIT_MARKER)
    return (int(code.split()[0]), command_output) if code.strip() and command_output else (-9, text)
