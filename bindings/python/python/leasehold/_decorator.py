"""Runs functions under a lock."""

import functools
import re
import sys
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Coroutine,
    Generator,
    Iterable,
)
from contextlib import AsyncContextDecorator, ContextDecorator
from contextvars import ContextVar
from itertools import starmap
from string import Formatter
from types import MethodType
from typing import Any, Protocol, cast, overload
from weakref import WeakSet
lazy import annotationlib
lazy import inspect

from ._errors import Busy, Invalid
from ._guard import Guard
from ._lock import Lock

_DEFERRED = (
    map,
    filter,
    starmap,
    Generator,
    AsyncGenerator,
    ContextDecorator,
    AsyncContextDecorator,
)
# A subclass may replace these methods with a key of that name, or with a query.
_COLLECTIONS: dict[type, Callable[[Any], Iterable[Any]]] = {
    dict: dict.values,
    frozendict: frozendict.values,
    list: list.__iter__,
    tuple: tuple.__iter__,
    set: set.__iter__,
    frozenset: frozenset.__iter__,
}

_current: ContextVar[Guard] = ContextVar("leasehold.guard")


def current_guard() -> Guard:
    """The guard of the innermost running `locked`, `cron` or `once_per` function."""
    if guard := _current.get(None):
        return guard
    raise RuntimeError(
        "current_guard() was called outside a `locked`, `cron` or `once_per` function"
    )


class Job:
    """Runs a function once per occurrence or period across all hosts. It is also a decorator."""

    def __init__(self, lock: Lock, manual: Callable[[], Lock]) -> None:
        self._lock, self._manual = lock, manual
        self._decorated: WeakSet[object] = WeakSet()

    def run[**P, T](self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T | None:
        """Call `work`, or return None if it is not due, has run, or is running elsewhere.

        Raises `Busy` if an earlier run still holds the lock.
        """
        if _is_async(work):
            raise TypeError("use run_async() for an async function")
        guard = self._lock.try_acquire()
        return _run(guard, functools.partial(work, *args, **kwargs)) if guard else None

    async def run_async[**P, T](
        self, work: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T | None:
        """See `run`."""
        bound = functools.partial(work, *args, **kwargs)
        guard = await self._lock.try_acquire_async()
        return await _run_async(guard, bound) if guard else None

    def run_now[**P, T](self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call `work` by hand, even if the job is not due. It may be the decorated function.

        Raises `Busy` if another run holds the lock.
        """
        if _is_async(work):
            raise TypeError("use run_now_async() for an async function")
        bound = functools.partial(self._undecorated(work), *args, **kwargs)
        return _run(self._manual().acquire(), bound)

    async def run_now_async[**P, T](
        self, work: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """See `run_now`."""
        bound = functools.partial(self._undecorated(work), *args, **kwargs)
        return await _run_async(await self._manual().acquire_async(), bound)

    def _undecorated[F: Callable[..., Any]](self, work: F) -> F:
        function = getattr(work, "__func__", work)
        if not any(it is function for it in self._decorated):
            return work
        inner = cast(Any, function).__wrapped__
        return cast(F, inner if function is work else MethodType(inner, cast(Any, work).__self__))

    @overload
    def __call__[**P, T](
        self, work: Callable[P, Coroutine[Any, Any, T]]
    ) -> Callable[P, Coroutine[Any, Any, T | None]]: ...
    @overload
    def __call__[**P, T](self, work: Callable[P, T]) -> Callable[P, T | None]: ...
    def __call__(self, work: Callable[..., Any]) -> Callable[..., Any]:
        def run(*args: Any, **kwargs: Any) -> Any:
            return self.run(work, *args, **kwargs)

        async def run_async(*args: Any, **kwargs: Any) -> Any:
            return await self.run_async(work, *args, **kwargs)

        decorated = functools.wraps(work)(run_async if _is_async(work) else run)
        self._decorated.add(decorated)
        return decorated


class SkippingDecorator(Protocol):
    """A decorator whose function returns None if its call is skipped."""

    @overload
    def __call__[**P, T](
        self, work: Callable[P, Coroutine[Any, Any, T]], /
    ) -> Callable[P, Coroutine[Any, Any, T | None]]: ...
    @overload
    def __call__[**P, T](self, work: Callable[P, T], /) -> Callable[P, T | None]: ...


def locked[F: Callable[..., Any]](
    work: F, templates: tuple[str, ...], make_lock: Callable[..., Lock], skip_if_busy: bool
) -> F:
    is_async = _is_async(work)
    # An annotation may name a class that is defined later, or only for the type checker.
    signature = inspect.signature(work, annotation_format=annotationlib.Format.FORWARDREF)
    for template in templates:
        for _, field, _, _ in Formatter().parse(template):
            if field is not None and re.split(r"[.\[]", field)[0] not in signature.parameters:
                raise Invalid(f"{{{field}}} in {template!r} is not a parameter of the function")

    def lock(*args: Any, **kwargs: Any) -> Lock:
        bound = signature.bind(*args, **kwargs)
        bound.apply_defaults()
        names = [template.format_map(bound.arguments) for template in templates]
        for name in names:
            if re.search(r" at 0x[0-9a-fA-F]+>", name):
                raise Invalid(
                    f"the lock name {name!r} contains a memory address, so it would exclude "
                    "no other process: use an attribute, such as {user.id}"
                )
        return make_lock(*names)

    skipped = (Busy,) if skip_if_busy else ()

    def run(*args: Any, **kwargs: Any) -> Any:
        try:
            guard = lock(*args, **kwargs).acquire()
        except skipped:
            return None
        return _run(guard, functools.partial(work, *args, **kwargs))

    async def run_async(*args: Any, **kwargs: Any) -> Any:
        try:
            guard = await lock(*args, **kwargs).acquire_async()
        except skipped:
            return None
        return await _run_async(guard, functools.partial(work, *args, **kwargs))

    return cast(F, functools.wraps(work)(run_async if is_async else run))


def _is_async(work: object) -> bool:
    """Also refuses callables whose body would run after the release."""
    is_generator = inspect.isgeneratorfunction(work) or inspect.isasyncgenfunction(work)
    if is_generator or isinstance(work, type) or not callable(work):
        raise TypeError(
            "expected a plain or async function; for a generator, hold the lock in the code that "
            "consumes it, because a generator that is abandoned would keep its lock"
        )
    return inspect.iscoroutinefunction(work)


def _run[T](guard: Guard, work: Callable[[], T]) -> T:
    with guard, _current.set(guard):
        return _finished(work())


async def _run_async[T](guard: Guard, work: Callable[[], Awaitable[T]]) -> T:
    async with guard:
        with _current.set(guard):
            return _finished(await work())


def _finished[T](result: T) -> T:
    """Refuses work that is still to come, also among the items of a collection."""
    asyncio, threads = sys.modules.get("asyncio"), sys.modules.get("concurrent.futures")
    futures = tuple(it.Future for it in (asyncio, threads) if it)
    observable = getattr(sys.modules.get("reactivex"), "Observable", ())
    # Other awaitables, such as ORM rows, are data.
    lazy = (Coroutine, *futures, *_DEFERRED, observable)
    if not (kinds := {it for it in set(map(type, _items(result))) if issubclass(it, lazy)}):
        return result
    found = (it for it in _items(result) if type(it) in kinds)
    if not (unfinished := [it for it in found if not (isinstance(it, futures) and it.done())]):
        return result
    for it in unfinished:
        if isinstance(it, Coroutine):
            it.close()
        elif isinstance(it, futures):
            it.cancel()
    raise TypeError(
        f"the function returned a {type(unfinished[0]).__name__}, which would run after the "
        "release: wait for it or consume it inside the function"
    )


def _items(result: object) -> Iterable[Any]:
    for kind in type(result).__mro__:
        if items := _COLLECTIONS.get(kind):
            return items(result)
    return [result]
