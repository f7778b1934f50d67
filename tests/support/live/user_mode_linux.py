"""Another kernel, for tests that this machine's cannot run: Debian's User-mode Linux.

It is a process like others, and takes neither root nor a processor that helps; it boots in two
seconds. It sees all files of this machine and changes none: what is written there is in its memory.
"""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

UML_EXECUTABLE = Path("/usr/bin/linux.uml")
INSTALL_HINT = "apt-get install user-mode-linux kmod"
GUEST_MEMORY = "2G"
# it keeps every file open that was read
RAISE_FILE_LIMIT = 'ulimit -n "$(ulimit -Hn)" && exec "$0" "$@"'
BOOT_GRACE_S = 20.0  # seconds to boot and to end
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
rm -f /root/.bashrc /root/.profile /root/.bash_profile  # what takes long there
cd {cwd}
timeout {limit:.0f} sh {folder}/command
echo "{ENDED}$?"
echo o > /proc/sysrq-trigger
sleep 10
"""
EXIT_MARKER = "the command ended with "


def run_in_guest(command: str, directory: Path, timeout_s: float) -> tuple[int, str]:
    """How a shell's command ends there, as root, and what it says. After `timeout_s` seconds it is
    ended, with 124, and a kernel that does not end then is killed, with -9."""
    (directory / "command").write_text(command)
    init = directory / "init"
    init.write_text(
        INIT_SCRIPT.format(folder=directory, cwd=Path.cwd(), limit=timeout_s, ENDED=EXIT_MARKER)
    )
    init.chmod(0o755)
    argv = [
        "sh", "-c", RAISE_FILE_LIMIT, UML_EXECUTABLE, f"mem={GUEST_MEMORY}", f"uml_dir={directory}/uml",
        "rootfstype=hostfs", "rootflags=/", "ro", f"init={init}",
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
