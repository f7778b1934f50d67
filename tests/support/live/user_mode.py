"""Another kernel, for tests that this machine's cannot run: Debian's User-mode Linux.

It is a process like others, and takes neither root nor a processor that helps; it boots in two
seconds. It sees all files of this machine and changes none: what is written there is in its memory.
"""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

PROGRAM = Path("/usr/bin/linux.uml")
CURE = "apt-get install user-mode-linux kmod"
MEMORY = "2G"
ALL_FILES = 'ulimit -n "$(ulimit -Hn)" && exec "$0" "$@"'  # it keeps every file open that was read
GRACE = 20.0  # seconds to boot and to end
INIT = """\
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
ENDED = "the command ended with "


def run_inside(command: str, folder: Path, limit: float) -> tuple[int, str]:
    """How a shell's command ends there, as root, and what it says. After `limit` seconds it is
    ended, with 124, and a kernel that does not end then is killed, with -9."""
    (folder / "command").write_text(command)
    init = folder / "init"
    init.write_text(INIT.format(folder=folder, cwd=Path.cwd(), limit=limit, ENDED=ENDED))
    init.chmod(0o755)
    words = [
        "sh", "-c", ALL_FILES, PROGRAM, f"mem={MEMORY}", f"uml_dir={folder}/uml",
        "rootfstype=hostfs", "rootflags=/", "ro", f"init={init}",
        "quiet", "con=null", "con0=null,fd:1",
    ]  # fmt: skip
    with subprocess.Popen(
        words,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    ) as process:
        try:
            said, _ = process.communicate(timeout=limit + GRACE)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            said, _ = process.communicate()
    text = said.decode(errors="replace")
    before, _, code = text.rpartition(ENDED)
    return (int(code.split()[0]), before) if code.strip() and before else (-9, text)
