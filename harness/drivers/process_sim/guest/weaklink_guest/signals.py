"""Signals: they come from this host's processes, and from timers. The main thread handles them
where it waits."""

import os
import signal
import sys

from weaklink_guest import channel, clock, threads

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

_HARMLESS = (signal.SIGCHLD, signal.SIGWINCH, signal.SIGCONT, signal.SIGURG)
_kill, _getpid, _mask = os.kill, os.getpid, signal.pthread_sigmask
_wakeup = -1
_timer: "tuple[int | None, float]" = (
    None,
    0.0,
)  # when it rings, and seconds until it does so again
_awaited: set[int] = set()  # by sigwait: they are not handled
_came: list[int] = []  # of these
_held: dict[int, None] = {}  # those that came while the main thread had blocked them


def _set_wakeup_fd(fd: int, *, warn_on_full_buffer: bool = True) -> int:
    """signal.set_wakeup_fd."""
    global _wakeup
    before, _wakeup = _wakeup, fd
    return before


def _handle(number: int) -> None:
    """Do in the main thread what the program wants done at a signal."""
    if number in _awaited:
        _came.append(number)
        return
    if number in _mask(signal.SIG_BLOCK, ()):
        _held[number] = None
        return
    if number == signal.SIGSTOP:
        while signal.SIGCONT not in threads.signals:
            threads.turn(clock.after(3600))
        return
    handler = signal.getsignal(number)
    if _wakeup >= 0:
        os.write(_wakeup, bytes([number]))
    if callable(handler):
        handler(number, sys._getframe(2))
    elif handler == signal.SIG_DFL and number not in _HARMLESS:
        channel.say("end")
        signal.signal(number, signal.SIG_DFL)
        _kill(_getpid(), number)


def send(number: int) -> None:
    """Have this process get a signal."""
    threads.signals.append(int(number))
    if threads.current is threads.main:
        threads.wait()


def _release() -> None:
    """Have the signals come again that were held."""
    for number in list(_held):
        del _held[number]
        send(number)


def _sigmask(how: int, mask: "Iterable[int]") -> "set[int | signal.Signals]":
    """signal.pthread_sigmask."""
    before = _mask(how, mask)
    _release()
    return before


def _setitimer(which: int, seconds: float, interval: float = 0.0) -> tuple[float, float]:
    """signal.setitimer; of its clocks there is one."""
    global _timer
    before = _getitimer()
    _timer = clock.after(seconds) if seconds else None, interval
    if seconds:
        threads.start(_ring, (_timer,))
    return before


def _ring(timer: "tuple[int | None, float]") -> None:
    """Ring, unless another timer has taken this one's place."""
    global _timer
    if threads.wait(lambda: _timer is not timer, timer[0]):
        return
    threads.signals.append(signal.SIGALRM)
    _timer = None, 0.0
    if timer[1]:
        _setitimer(signal.ITIMER_REAL, timer[1], timer[1])


def _getitimer(which: int = signal.ITIMER_REAL) -> tuple[float, float]:
    """signal.getitimer."""
    moment, interval = _timer
    return (moment - clock.now()) / clock.SECOND if moment else 0.0, interval


def _alarm(seconds: int) -> int:
    """signal.alarm."""
    return -int(-_setitimer(signal.ITIMER_REAL, seconds)[0] // 1)


def _pause() -> None:
    """signal.pause."""
    handled = threads.handled
    threads.wait(lambda: threads.handled != handled)


def _sigwait(sigset: "Iterable[int]") -> "signal.Signals":
    """signal.sigwait."""
    _awaited.update(sigset)
    _release()
    threads.wait(lambda: bool(_came))
    _awaited.difference_update(sigset)
    return signal.Signals(_came.pop(0))


threads.handle_signal = _handle
signal.set_wakeup_fd, signal.raise_signal = _set_wakeup_fd, send
signal.setitimer, signal.getitimer, signal.alarm = _setitimer, _getitimer, _alarm
signal.pause, signal.sigwait, signal.pthread_sigmask = _pause, _sigwait, _sigmask
signal.pthread_kill = lambda thread, number: send(number)
