"""Waits for native calls, and releases locks at exit.

Everything that depends on the operating system is here: descriptors, encodings and fork handlers.
"""

import atexit
import contextvars
import itertools
import math
import os
import selectors
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any
lazy import asyncio  # slow to import, so it is loaded only by async calls

from . import _native
from ._errors import Error, checked

type Wait = Callable[[_native.Call], Awaitable[Any]]
type _Pending = dict[int, tuple[_native.Call, asyncio.Future[None]]]

_STOP = 0  # the key that ends a relay thread
_keys = itertools.count(_STOP + 1)
_readers: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, weakref.ref[_Reader]]
_readers = weakref.WeakKeyDictionary()
_exiting = False


def wait(call: _native.Call) -> Any:
    """Block until the call has finished."""
    try:
        if _green_wait():
            return select(call)
        while (result := call.wait()) is ...:
            pass
        return checked(result)
    except BaseException as error:
        call.cancel()
        if _exiting and isinstance(error, Error) and threading.current_thread().daemon:
            raise SystemExit from None  # ends the thread without a traceback
        raise


def select(call: _native.Call) -> Any:
    """Wait on a descriptor, which lets other greenlets run and costs nothing while idle."""
    try:
        port = _native.port()
        while (result := call.poll(port, 0)) is ...:
            (_green_wait() or _wait_readable)(port.fileno())
            port.pop()
        return checked(result)
    finally:
        call.cancel()


def _wait_readable(descriptor: int) -> None:
    with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
        selector.register(descriptor, selectors.EVENT_READ)
        selector.select()


def _green_wait() -> Callable[[int], object] | None:
    """How to wait for a descriptor if gevent or eventlet schedules this thread."""
    if "greenlet" not in sys.modules:
        return None
    if _schedules("gevent.monkey", "is_module_patched", "gevent.greenlet", "Greenlet"):
        return partial(import_module("gevent.socket").wait_read)
    if _schedules("eventlet.patcher", "is_monkey_patched", "eventlet.greenthread", "GreenThread"):
        return partial(import_module("eventlet.hubs").trampoline, read=True)
    return None


def _schedules(patcher: str, is_patched: str, module: str, green_thread: str) -> bool:
    """Whether a library has patched the standard library or runs the current greenlet."""
    has_patched = getattr(sys.modules.get(patcher), is_patched, None)
    if has_patched and any(map(has_patched, ("socket", "select", "time", "thread", "threading"))):
        return True
    kind = getattr(sys.modules.get(module), green_thread, None)
    return kind is not None and isinstance(sys.modules["greenlet"].getcurrent(), kind)


async def wait_async(call: _native.Call) -> Any:
    """Await the call. Cancelling the task or closing its loop cancels the call."""
    key = next(_keys)
    pending: _Pending = {}
    try:
        loop = asyncio.get_running_loop()
        port, pending = _Reader.of(loop)
        while (result := call.poll(port, key)) is ...:
            pending[key] = call, (future := loop.create_future())
            await future
        return checked(result)
    except BaseException:
        call.cancel()
        raise
    finally:
        pending.pop(key, None)


class _Reader:
    """Wakes the tasks of one loop. Only that loop refers to it, until it is closed or collected."""

    def __init__(self) -> None:
        self._pending: _Pending = {}
        self._port = _native.port()

    @classmethod
    def of(cls, loop: asyncio.AbstractEventLoop) -> tuple[_native.Port, _Pending]:
        if not ((reference := _readers.get(loop)) and (reader := reference())):
            reader = cls()
            try:
                loop.add_reader(reader._port.fileno(), reader)
            except NotImplementedError:
                reader._start_relay(loop)
            _readers[loop] = weakref.ref(reader)
        return reader._port, reader._pending

    def __call__(self) -> None:
        while (key := self._port.pop()) is not None:
            self.resume(key)

    def resume(self, key: int) -> None:
        if (entry := self._pending.get(key)) and not entry[1].done():
            entry[1].set_result(None)

    def _start_relay(self, loop: asyncio.AbstractEventLoop) -> None:
        """Watch the port from a thread, because the default loop of Windows has no `add_reader`."""
        arguments = self._port, weakref.ref(loop), weakref.ref(self)
        threading.Thread(target=_relay, args=arguments, name="leasehold-relay", daemon=True).start()
        weakref.finalize(self, self._port.push, _STOP).atexit = False
        # The timer never fires. It is the loop's reference to this reader.
        loop.call_later(math.inf, self, context=contextvars.Context())

    def __del__(self) -> None:
        # Nobody can collect these results, so a grant among them would be renewed forever.
        while self._pending:
            _, (call, _) = self._pending.popitem()
            call.cancel()


def _relay(
    port: _native.Port, loop: weakref.ref[asyncio.AbstractEventLoop], reader: weakref.ref[_Reader]
) -> None:
    def resume(key: int) -> None:
        if alive := reader():
            alive.resume(key)

    def forward(key: int) -> None:
        if alive := loop():
            with suppress(RuntimeError):  # the loop is closed
                alive.call_soon_threadsafe(resume, key)

    while (key := port.pop()) != _STOP:
        if key is None:
            _wait_readable(port.fileno())
        else:
            forward(key)


async def wait_blocking(call: _native.Call) -> Any:
    """`wait`, for a coroutine that serves blocking callers too. They run it with `complete`."""
    return wait(call)


def complete[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise RuntimeError("a blocking call has suspended")


def has_running_loop() -> bool:
    # Unlike `get_running_loop`, this raises nothing outside a loop, which is slow.
    running_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)
    return bool(running_loop and running_loop())


def lossy(text: str) -> str:
    """Replace what is not Unicode in a string from the operating system, exactly as Rust does."""
    if sys.platform == "win32":
        return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
    return os.fsencode(text).decode(errors="replace")


def is_exiting() -> bool:
    return _exiting


def _close_all() -> None:
    global _exiting
    # Not even Ctrl-C during this wait may keep the locks from being released.
    with suppress(BaseException):
        if flush := _native.flush_logs():
            wait(flush)
    _exiting = True
    report = threading.excepthook

    def report_unless_closed(failure: threading.ExceptHookArgs) -> None:
        # Only daemon threads still run, and closing makes their next call fail.
        if not isinstance(failure.exc_value, Error):
            report(failure)

    threading.excepthook = report_unless_closed
    _native.close_all()


class _LastExitHandler:
    """Closes when `atexit` drops its handlers: after all have run, since they may need locks."""

    has_run = False  # `multiprocessing` also drops them, unrun, in a new child

    def __call__(self) -> None:
        self.has_run = True

    def __del__(self) -> None:
        if self.has_run:
            _close_all()


atexit.register(_LastExitHandler())
if sys.platform != "win32":
    os.register_at_fork(before=_native.before_fork, after_in_parent=_native.after_fork)
    os.register_at_fork(after_in_child=_readers.clear)
