"""Hooks into Django and SQLAlchemy once the program has imported them."""

import functools
import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any
lazy import logging

# Each module hooks its framework when it is imported, which happens once in all threads.
_unhooked = {
    "django.db": ["._transactions_django"],
    "sqlalchemy": ["._transactions_sqlalchemy", "._sessions_sqlalchemy", "._reads_sqlalchemy"],
}
_loaded = sys.modules.keys()
_has_framework = False

in_transaction: list[Callable[[], bool]] = []
"""For each hooked framework, whether the caller has an open transaction."""


def install() -> bool:
    """Hook the frameworks that are loaded, and return whether there are any."""
    global _has_framework
    if _loaded.isdisjoint(_unhooked):
        return _has_framework
    for framework, modules in _unhooked.copy().items():
        if framework not in _loaded:
            continue
        try:
            for module in modules:
                import_module(module, __package__)
                _has_framework = True
        except Exception as error:
            if _unhooked.pop(framework, None):
                message = "locks cannot follow this version of %s, so commit inside each lock: %r"
                logging.getLogger("leasehold").warning(message, framework, error)
        _unhooked.pop(framework, None)
    return _has_framework


def wrap(*hooks: tuple[object, str, Callable[..., Any]]) -> None:
    """Replace all these functions or none. Each hook gets the original as its first argument.

    Adding a listener instead would break the queries of other threads that are calling listeners.
    """
    wrappers = [(owner, name, _around(getattr(owner, name), hook)) for owner, name, hook in hooks]
    for owner, name, wrapper in wrappers:
        setattr(owner, name, wrapper)


def _around(original: Callable[..., Any], hook: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(original)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return hook(original, *args, **kwargs)

    # django-cachalot removes its own wrapper by this attribute, which must not remove the hook.
    if inner := getattr(original, "__wrapped__", None):
        wrapper.__wrapped__ = _around(inner, hook)
    return wrapper
