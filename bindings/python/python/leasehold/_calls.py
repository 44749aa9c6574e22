"""Waits for native calls, forwards the library's logs, and releases locks at exit."""

from __future__ import annotations

import atexit
import itertools
import json
import os
import selectors
import sys
import threading
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from . import _native
from ._errors import Error

if TYPE_CHECKING:
    import asyncio  # slow to import, so it is loaded only by async calls

_keys = itertools.count()
_futures: dict[int, asyncio.Future[None]] = {}
_ports: WeakKeyDictionary[asyncio.AbstractEventLoop, _native.Port] = WeakKeyDictionary()
_logging_started: dict[str, object] = {}
_exiting = False


def wait(call: _native.Call) -> Any:
    """Block until the call has finished."""
    try:
        return _select(call) if "gevent.monkey" in sys.modules else call.wait()
    except Error:
        if _exiting and threading.current_thread().daemon:
            raise SystemExit from None  # ends the thread without a traceback
        raise


def _select(call: _native.Call) -> Any:
    """Wait on a descriptor, which lets other greenlets run under gevent."""
    try:
        port = _native.Port()
        with selectors.PollSelector() as selector:
            selector.register(port, selectors.EVENT_READ)
            while (result := call.poll(port, 0)) is ...:
                selector.select()
                port.drain()
        return result
    finally:
        call.cancel()


async def wait_async(call: _native.Call) -> Any:
    """Await the call. Cancelling the task cancels the call."""
    import asyncio

    key = next(_keys)
    try:
        loop = asyncio.get_running_loop()
        if (port := _ports.get(loop)) is None:
            port = _native.Port()
            loop.add_reader(port.fileno(), _wake, port)
            _ports[loop] = port
        while (result := call.poll(port, key)) is ...:
            future = _futures[key] = loop.create_future()
            await future
        return result
    except BaseException:
        call.cancel()
        raise
    finally:
        _futures.pop(key, None)


def _wake(port: _native.Port) -> None:
    for key in port.drain():
        if (future := _futures.get(key)) and not future.done():
            future.set_result(None)


def start_logging() -> None:
    """Start this process's log forwarder, unless it is running."""
    # setdefault is atomic, and unlike a mutex it cannot be inherited locked by a forked child.
    if not _logging_started and _logging_started.setdefault("by", me := object()) is me:
        import logging

        logger, feed = logging.getLogger("leasehold"), _native.logs()

        def forward() -> None:
            while True:
                record = json.loads(_select(feed.read()))
                if not _exiting:
                    log = logger.error if record["level"] == "error" else logger.warning
                    log("%s", record["message"])

        threading.Thread(target=forward, name="leasehold-logging", daemon=True).start()


def is_exiting() -> bool:
    return _exiting


def _close_all() -> None:
    global _exiting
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


def _before_fork() -> None:
    if _logging_started:  # otherwise this process has no background thread
        _native.before_fork()


atexit.register(_LastExitHandler())
os.register_at_fork(before=_before_fork, after_in_parent=_native.after_fork)
os.register_at_fork(after_in_child=_logging_started.clear)
os.register_at_fork(after_in_child=_ports.clear)
