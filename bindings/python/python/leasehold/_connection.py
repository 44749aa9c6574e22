"""A native client, with the threads that forward its logs, events and password requests."""

import json
import os
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn
lazy import inspect
lazy import logging

from . import _native
from ._calls import is_exiting, lossy, select
from ._errors import Error, checked
from ._types import Duration, Event, encode

_FLUSH_TIMEOUT = 1
_MAX_PASSWORD_CALLS = 4

test_stores: list[Connection] = []
"""The open stores of `leasehold.testing`. The last one receives the calls of every client."""


class Connection:
    def __init__(self, url: str | None, options: Mapping[str, Any]) -> None:
        hook, password = options.get("on_event"), options.get("password")
        if hook is not None:
            _check_function(hook, "on_event must be")
        if not isinstance(password, str | None):
            _check_function(password, "password must be a string or")
        if isinstance(path := options.get("password_file"), os.PathLike):
            options = {**options, "password_file": os.fspath(path)}
        self._password = password if callable(password) else None
        self._native = checked(_native.connect(url, encode(options), _environment()))
        self._defaults = {key: options.get(key) for key in ("wait", "ttl", "label")}
        self._hook: Callable[[Event], object] | None = hook
        self._forwarder: threading.Thread | None = None
        if getattr(sys.modules.get("mod_wsgi"), "application_group", None):
            _logger().warning(
                "mod_wsgi runs this application in a subinterpreter, which Leasehold does not "
                "support: set WSGIApplicationGroup %{GLOBAL}"
            )

    def describe(
        self, kind: str, arguments: tuple[object, ...], options: Mapping[str, object]
    ) -> tuple[_native.Client, _native.Lock]:
        """Validate a `lock`, `candidate` or `job`. Also return the client that it is bound to."""
        client = self._native
        if test_stores:
            client = test_stores[-1]._native
            keys = self._defaults if kind == "lock" else ("ttl", "label")
            options = {
                **options,
                **{it: self._defaults[it] for it in keys if options.get(it) is None},
            }
        return client, checked(getattr(client, kind)(*arguments, encode(options)))

    @property
    def wait(self) -> Duration | None:
        """The option `wait`, if the client has it."""
        return self._defaults["wait"]

    def ready(self) -> _native.Client:
        """The native client, for a call to the store."""
        if test_stores and test_stores[-1] is not self:
            return test_stores[-1].ready()
        if self._native.will_connect():
            checked(self._native.check_environment(_environment()))
        self._forward()
        return self._native

    def _forward(self) -> None:
        """Start the forwarding threads, unless this process does so already."""
        if feed := _native.logs():
            _start("logging", _forward_logs, feed, _logger())
        if self._hook is not None and (feed := self._native.events()):
            self._forwarder = _start("events", _forward_events, feed, self._hook)
        if self._password is not None and (feed := self._native.passwords()):
            _start("passwords", _serve_passwords, feed, self._password)

    def is_redirected(self) -> bool:
        return bool(test_stores) and self not in test_stores

    def drain(self, timeout: object) -> _native.Call:
        self._forward()
        return self._native.drain(encode({"timeout": timeout}))

    def close(self) -> _native.Call:
        self._forward()
        return self._native.close()

    def has_hook(self) -> bool:
        return self._hook is not None

    def flush(self) -> None:
        """After `close`, give the hook a moment to receive the last events."""
        if self._forwarder:
            with suppress(RuntimeError):  # the hook itself has closed the client
                self._forwarder.join(_FLUSH_TIMEOUT)

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a Leasehold client or lock cannot be pickled: pass the URL and call connect() in the "
            "other process, or keep the client in a module-level variable"
        )


def _check_function(function: object, must_be: str) -> None:
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise TypeError(f"{must_be} a plain function: it runs in a thread of its own")


def _environment() -> str:
    text = "\0".join(f"{name}={value}" for name, value in os.environ.items())
    return lossy(text)


def _logger() -> logging.Logger:
    return logging.getLogger("leasehold")


def _start(name: str, work: Callable[..., None], *args: object) -> threading.Thread:
    thread = threading.Thread(target=work, args=args, name=f"leasehold-{name}", daemon=True)
    with suppress(RuntimeError):  # the interpreter is finalizing, or has no thread left
        thread.start()
    return thread


def _read(feed: _native.Feed) -> Iterator[Any]:
    # A green thread survives a fork, and then finds that the feed belongs to the parent.
    with suppress(Error):
        while (text := select(feed.read())) and not is_exiting():
            yield json.loads(text)


def _forward_logs(feed: _native.Feed, logger: logging.Logger) -> None:
    for batch in _read(feed):
        for record in batch:
            log = getattr(logger, "warning" if record["level"] == "warn" else record["level"])
            _attempt(log, "%s", record["message"])


def _forward_events(feed: _native.Feed, hook: Callable[[Event], object]) -> None:
    has_failed = False
    for batch in _read(feed):
        for fields in batch:
            error = _attempt(hook, Event(**fields))
            if error is not None and not has_failed:
                has_failed = True
                log = partial(_logger().error, exc_info=error)
                _attempt(log, "on_event failed; further failures are not logged")


def _serve_passwords(feed: _native.Feed, callback: Callable[[], object]) -> None:
    """Each call has its own thread, so that one that hangs does not block the next."""
    slots = threading.Semaphore(_MAX_PASSWORD_CALLS)

    def answer() -> None:
        if not isinstance(password := callback(), str):
            raise TypeError(f"it returned {type(password).__name__}, not a string")
        feed.answer(True, password)

    def call() -> None:
        if (error := _attempt(answer)) is not None:
            # The text of a Unicode error quotes a part of the password.
            reason = "" if isinstance(error, UnicodeError) else f": {error}"
            feed.answer(False, ascii(f"{type(error).__name__}{reason}")[1:-1])
        slots.release()

    for _ in _read(feed):
        if not slots.acquire(blocking=False):
            feed.answer(False, f"{_MAX_PASSWORD_CALLS} earlier calls have not returned")
        elif _start("password", call).ident is None:
            slots.release()
            feed.answer(False, "no thread could be started for it")


def _attempt(call: Callable[..., object], *args: object) -> BaseException | None:
    """Run the user's code and return what it raises, even `SystemExit` or `gevent.Timeout`."""
    try:
        call(*args)
    except BaseException as error:
        is_killed = isinstance(error, getattr(sys.modules.get("greenlet"), "GreenletExit", ()))
        if is_killed or is_exiting():
            raise
        return error
    return None
