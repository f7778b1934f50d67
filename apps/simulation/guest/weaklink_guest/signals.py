"""Simulated signals, from timers and from processes on the same host.

The main thread handles them when it blocks.
"""

import os
import signal
import sys

from weaklink_guest import channel, clock, threads

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

_IGNORED_BY_DEFAULT = (signal.SIGCHLD, signal.SIGWINCH, signal.SIGCONT, signal.SIGURG)
_kill = os.kill
_getpid = os.getpid
_real_sigmask = signal.pthread_sigmask
_wakeup_fd = -1
# The deadline, and the repeat interval in seconds.
_timer: "tuple[int | None, float]" = (None, 0.0)
_sigwait_set: set[int] = set()  # Signals that `sigwait` consumes instead of a handler.
_sigwait_queue: list[int] = []
_blocked_pending: dict[int, None] = {}  # An ordered set of signals that arrived while blocked.


def _set_wakeup_fd(fd: int, *, warn_on_full_buffer: bool = True) -> int:
    """Replace `signal.set_wakeup_fd`, and return the previous descriptor."""
    global _wakeup_fd
    previous = _wakeup_fd
    _wakeup_fd = fd
    return previous


def _handle_signal(signum: int) -> None:
    """Run a signal's handler or default action. Called in the main thread."""
    if signum in _sigwait_set:
        _sigwait_queue.append(signum)
        return
    if signum in _real_sigmask(signal.SIG_BLOCK, ()):
        _blocked_pending[signum] = None
        return
    if signum == signal.SIGSTOP:
        while signal.SIGCONT not in threads.pending_signals:
            threads.yield_to_simulator(clock.deadline_after(3600))
        return

    handler = signal.getsignal(signum)
    if _wakeup_fd >= 0:
        os.write(_wakeup_fd, bytes([signum]))
    if callable(handler):
        handler(signum, sys._getframe(2))
    elif handler == signal.SIG_DFL and signum not in _IGNORED_BY_DEFAULT:
        channel.send("end")
        if signum != signal.SIGKILL:  # Its action cannot be set.
            signal.signal(signum, signal.SIG_DFL)
        _kill(_getpid(), signum)


def raise_signal(signum: int) -> None:
    """Send a signal to this process."""
    threads.pending_signals.append(int(signum))
    if threads.current is threads.main:
        threads.wait()


def _redeliver_blocked() -> None:
    """Raise the signals that arrived while they were blocked."""
    for signum in list(_blocked_pending):
        del _blocked_pending[signum]
        raise_signal(signum)


def _sigmask(how: int, mask: "Iterable[int]") -> "set[int | signal.Signals]":
    """Replace `signal.pthread_sigmask`, and deliver the simulated signals that it unblocks."""
    previous = _real_sigmask(how, mask)
    _redeliver_blocked()
    return previous


def _setitimer(which: int, seconds: float, interval: float = 0.0) -> tuple[float, float]:
    """Replace `signal.setitimer`. There is only one timer, so `which` is ignored."""
    global _timer
    previous = _getitimer()
    _timer = clock.deadline_after(seconds) if seconds else None, interval
    if seconds:
        threads.start_new_thread(_run_timer, (_timer,))
    return previous


def _run_timer(timer: "tuple[int | None, float]") -> None:
    """Raise SIGALRM when `timer` expires, unless `setitimer` replaces the timer first.

    `timer` is `(deadline in ns, repeat interval in seconds)`. This runs in a separate thread.
    """
    global _timer
    deadline, interval_s = timer
    if threads.wait(lambda: _timer is not timer, deadline):
        return
    threads.pending_signals.append(signal.SIGALRM)
    _timer = None, 0.0
    if interval_s:
        _setitimer(signal.ITIMER_REAL, interval_s, interval_s)


def _getitimer(which: int = signal.ITIMER_REAL) -> tuple[float, float]:
    """Replace `signal.getitimer`: return the remaining time and the interval, in seconds."""
    deadline, interval = _timer
    return (deadline - clock.now()) / clock.SECOND if deadline else 0.0, interval


def _alarm(seconds: int) -> int:
    """Replace `signal.alarm`, and return the seconds that remained of the previous alarm."""
    return -int(-_setitimer(signal.ITIMER_REAL, seconds)[0] // 1)


def _pause() -> None:
    """Replace `signal.pause`: block until a simulated signal has been handled."""
    handled = threads.handled_signal_count
    threads.wait(lambda: threads.handled_signal_count != handled)


def _sigwait(sigset: "Iterable[int]") -> "signal.Signals":
    """Replace `signal.sigwait`: block until a simulated signal in `sigset` arrives."""
    _sigwait_set.update(sigset)
    _redeliver_blocked()
    threads.wait(lambda: bool(_sigwait_queue))
    _sigwait_set.difference_update(sigset)
    return signal.Signals(_sigwait_queue.pop(0))


threads.handle_signal = _handle_signal
signal.set_wakeup_fd = _set_wakeup_fd
signal.raise_signal = raise_signal
signal.setitimer = _setitimer
signal.getitimer = _getitimer
signal.alarm = _alarm
signal.pause = _pause
signal.sigwait = _sigwait
signal.pthread_sigmask = _sigmask
signal.pthread_kill = lambda thread, signum: raise_signal(signum)
