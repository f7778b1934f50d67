"""Imitate a client without Linux in each Python process that has this directory in PYTHONPATH.

    PYTHONPATH=$PWD/tests/support/non_linux make demo

Weaklink and its tests then see the platform "darwin", and none of Linux's functions, kernel files
and network tools. A few documented differences of BSD sockets and signals are imitated too. The
kernel, the shell's tools and the libraries are still those of Linux, so this finds dependencies on
Linux, but does not show that anything works on macOS.
"""

import contextlib
import errno
import functools
import os
import re
import resource
import select
import selectors
import signal
import socket
import subprocess
import sys
import types
import weakref

ROOT = os.path.realpath(os.path.join(__file__, "../../../.."))
STDLIB = (os.path.dirname(os.__file__), "<frozen ", __file__)
LINUX_NAMES = {
    os: "O_(PATH|TMPFILE|DIRECT|NOATIME)|P_PIDFD|pidfd_open|memfd_create|eventfd.*|pipe2|waitid.*|"
    "sched_[gs]etaffinity|fdatasync|getrandom|posix_fa.*|splice|unshare|setns|[gs]etres[ug]id",
    select: "epoll|EPOLL.*|POLLRDHUP",
    selectors: "EpollSelector",
    signal: "SIG(RTM..|PWR|CLD|POLL|STKFLT)|pidfd_send_signal|sigtimedwait|sigwaitinfo",
    socket: "AF_NETLINK|SO_(MARK|PEERCRED|PASSCRED|BINDTODEVICE|DOMAIN|PROTOCOL)|"
    "SOCK_(NONBLOCK|CLOEXEC)|TCP_(INFO|KEEPIDLE|USER_TIMEOUT|QUICKACK|CORK)|MSG_MORE",
    resource: "RUSAGE_THREAD",
    sys.modules["time"]: "CLOCK_BOOTTIME",
}
LINUX_SYMBOLS = {"capset", "memfd_create", "personality", "prctl", "setns", "umount2", "unshare"}
LINUX_PATH = re.compile(
    r"/(proc|sys|dev/shm|dev/fuse)(/.*)?|.*bin/(ip|iptables|nft|nsenter|prlimit|tc|unshare)"
)
IP_MINTTL = 21
TCP_INFO = 11
TCP_CLOSE = b"\x07"
DEFAULT_OPEN_FILES = 256
MAX_OPEN_FILES = 10_240
bound_sockets = set()


def is_project_file(path):
    return path.startswith(ROOT) and "site-packages" not in path


def is_called_by_project():
    """Return whether the nearest caller outside the standard library is in this repository."""
    frame = sys._getframe()
    while frame:
        path = frame.f_code.co_filename
        if "site-packages" in path or not path.startswith(STDLIB):
            return is_project_file(path)
        frame = frame.f_back
    return False


def fail(code, *path):
    raise OSError(code, os.strerror(code), *path)


def check_path(path=None, *_, **__):
    is_path = isinstance(path, str | bytes | os.PathLike)
    if is_path and LINUX_PATH.fullmatch(os.fsdecode(path)) and is_called_by_project():
        fail(errno.ENOENT, path)


def check_bind(sock, address):
    if sock.family == socket.AF_UNIX:
        if os.fsencode(address).startswith(b"\0") or len(os.fsencode(address)) >= 104:
            fail(errno.ENAMETOOLONG)
    elif address[0].startswith("127.") and address[0] != "127.0.0.1":
        fail(errno.EADDRNOTAVAIL)


def check_connect(_, address):
    """Time out at a socket of this process that is bound, but neither listens nor is connected."""
    for reference in list(bound_sockets):
        sock = reference()
        with contextlib.suppress(OSError):
            if sock and sock.getsockname() == address:
                if sock.getsockopt(socket.IPPROTO_TCP, TCP_INFO, 1) == TCP_CLOSE:
                    break
    else:
        return
    fail(errno.ETIMEDOUT)


def audit(event, args):
    if event in ("open", "os.listdir", "os.scandir"):
        check_path(args[0])
    elif event == "subprocess.Popen":
        check_path(os.path.join("bin", os.fsdecode(args[0])))
        if args[0] == sys.executable and "-S" in args[1][:3]:  # It would skip this module.
            args[1].remove("-S")
    elif event == "ctypes.dlsym" and args[1] in LINUX_SYMBOLS:
        raise AttributeError(f"dlsym({args[1]}): symbol not found")
    elif event == "socket.bind":
        check_bind(*args)
        bound_sockets.add(weakref.ref(args[0], bound_sockets.discard))
    elif event == "socket.connect":
        check_connect(*args)
    elif event == "socket.__new__" and args[2] == socket.SOCK_SEQPACKET:
        fail(errno.EPROTONOSUPPORT)
    elif event == "os.killpg":
        listing = subprocess.check_output(["ps", "-Ao", "pgid=,state="], text=True)
        if set(re.findall(rf"(?m)^ *{args[0]} (.)", listing)) == {"Z"}:
            fail(errno.EPERM)


def check_shutdown(sock, _):
    if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
        fail(errno.ENOTCONN)


def check_option(sock, level, option, *_):
    if (level, option) == (socket.IPPROTO_IP, IP_MINTTL):
        fail(errno.ENOPROTOOPT)
    poller = select.poll()
    poller.register(sock, 0)
    if any(events & select.POLLERR for _, events in poller.poll(0)):  # The peer has reset it.
        fail(errno.EINVAL)


def check_confstr(name):
    if name == "CS_GNU_LIBC_VERSION" and is_called_by_project():
        raise ValueError("unrecognized configuration name")


def add_check(owner, name, check):
    """Call `check` before a function that has no audit event."""
    original = getattr(owner, name)

    @functools.wraps(original)
    def checked(*args, **options):
        check(*args, **options)
        return original(*args, **options)

    setattr(owner, name, checked if isinstance(owner, type) else staticmethod(checked))
    for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if original in functions:
            functions.add(getattr(owner, name))


class SysModule(types.ModuleType):
    @property
    def platform(self):
        """Libraries get the true platform, because their macOS extensions are not installed."""
        return "darwin" if is_project_file(sys._getframe(1).f_code.co_filename) else "linux"


def install():
    for module, pattern in LINUX_NAMES.items():
        for name in filter(re.compile(pattern).fullmatch, dir(module)):
            delattr(module, name)
            if name in getattr(module, "__all__", ()):
                module.__all__.remove(name)
    selectors.DefaultSelector = selectors.PollSelector  # In place of kqueue.
    add_check(os, "stat", check_path)
    add_check(os, "readlink", check_path)
    add_check(os, "confstr", check_confstr)
    add_check(socket.socket, "shutdown", check_shutdown)
    add_check(socket.socket, "setsockopt", check_option)
    sys.addaudithook(audit)
    del sys.platform
    sys.__class__ = SysModule
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if hard_limit > MAX_OPEN_FILES:  # Only the first process does this. Its children inherit.
        resource.setrlimit(resource.RLIMIT_NOFILE, (DEFAULT_OPEN_FILES, MAX_OPEN_FILES))


if sys.platform == "linux":
    install()
