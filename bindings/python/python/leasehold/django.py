"""A client that Django's settings configure, and `claim` on Django's connections.

Without a setting, the locks are in the database `default`. The setting `LEASEHOLD` is a dict with
`DATABASE` (an alias) or `URL`, and the options of `leasehold.connect` in upper case.
Under a test runner, the store is `TEST_URL`, the test database, or else memory.
"""

import functools
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import request_started, setting_changed
from django.db import connections
from django.db.backends.base.creation import BaseDatabaseCreation

from . import fence
from ._client import Client
from ._connection import Connection
from ._django_tests import is_testing, substitute_url
from ._django_url import connect_arguments, has_same_locks
from ._errors import Invalid
from ._guard import Guard
from ._hooks import install
from ._types import Duration
from .fence import Stale

__all__ = ["Stale", "claim", "create_table", "locks"]


def claim(
    guard: Guard | Mapping[str, int],
    *,
    using: str = "default",
    check_isolation: bool = True,
    idle_timeout: Duration | None = None,
) -> None:
    """`leasehold.fence.claim` on a database of `DATABASES`. Call it inside `atomic`."""
    database = connections[using]
    fence.claim(database, guard, check_isolation=check_isolation, idle_timeout=idle_timeout)


def create_table(apps: object, schema_editor: Any) -> None:
    """Create the table `fences`: `RunPython(create_table, RunPython.noop)` in a migration."""
    fence.create_table(schema_editor.connection)


_clients: dict[object, Client] = {}
"""By database name and substitute URL, which the test runner changes."""


def _current() -> Connection:
    """The connection for the settings as they are now."""
    options = getattr(settings, "LEASEHOLD", {})
    if not isinstance(options, Mapping):
        raise ImproperlyConfigured('LEASEHOLD must be a dict, such as {"URL": "redis://HOST"}')
    alias = options.get("DATABASE", "default")
    if "URL" in options and "DATABASE" in options:
        raise ImproperlyConfigured("LEASEHOLD has both URL and DATABASE: remove one")
    if "URL" not in options and alias not in list(connections):
        raise ImproperlyConfigured(f"LEASEHOLD names {alias!r}, which is not in DATABASES")
    database = None if "URL" in options else connections[alias]
    url = substitute_url(options, database)
    key = (database and database.settings_dict["NAME"], url)
    if url:
        # The password belongs to the real store.
        kept = {name: it for name, it in options.items() if not name.startswith("PASSWORD")}
        options, database = {**kept, "URL": url}, None
    # setdefault is atomic. A client that loses the race has not connected yet.
    return (_clients.get(key) or _clients.setdefault(key, _connect(options, database)))._connection


def _connect(options: Mapping[str, Any], database: Any) -> Client:
    _hide_urls()
    stores = ("URL", "TEST_URL", "DATABASE")
    given = {key.lower(): it for key, it in options.items() if key not in stores}
    if database:
        url, password = connect_arguments(database)
        if "password_file" not in given:
            given.setdefault("password", password)
        if "DATABASE" not in options and not is_testing():
            _check_variable(url, "prefix" in given)
    elif not isinstance(url := options["URL"], str) or not url:
        raise ImproperlyConfigured('LEASEHOLD["URL"] is empty: set it, or remove it')
    if is_testing():
        # No CLI shares the locks of a test, so its variables are no reason to fail.
        given.setdefault("token_base", 0)
        given.setdefault("prefix", os.environ.get("LEASEHOLD_PREFIX") or None)
    try:
        return Client(url, **given)
    except (Invalid, TypeError) as error:
        origin = f" and DATABASES[{database.alias!r}]" if database else ""
        fix = '; LEASEHOLD = {"URL": ...} configures the store directly' if database else ""
        raise ImproperlyConfigured(f"in LEASEHOLD{origin}: {error}{fix}") from error


def _check_variable(url: str, has_prefix: bool) -> None:
    named = os.environ.get("LEASEHOLD_URL", "").strip()
    if named not in ("", "memory:") and not has_same_locks(named, url, has_prefix):
        raise ImproperlyConfigured(
            "LEASEHOLD_URL names other locks than those in Django's database: set LEASEHOLD = "
            '{"URL": os.environ["LEASEHOLD_URL"]}, or {"DATABASE": "default"} to ignore it'
        )


class _HiddenUrl(str):
    """Error reports show the `repr` of each setting whose name does not suggest a secret."""

    def __repr__(self) -> str:
        return repr("*" * 20)


def _hide_urls(**_: object) -> None:
    options = getattr(settings, "LEASEHOLD", None)
    if isinstance(options, Mapping):
        urls = (it for it in ("URL", "TEST_URL") if type(options.get(it)) is str)
        if hidden := {it: _HiddenUrl(options[it]) for it in urls}:
            settings.LEASEHOLD = {**options, **hidden}


class _LateBoundConnection:
    def __getattr__(self, name: str) -> Any:
        return getattr(_current(), name)


locks: Client = Client.__new__(Client)
"""The client. It reads the settings on first use, and follows those of tests."""
locks._connection = cast(Connection, _LateBoundConnection())


def _disconnect() -> None:
    while _clients:
        _clients.popitem()[1]._disconnect()


def _on_setting_changed(setting: str, **_: object) -> None:
    if setting == "LEASEHOLD":
        _disconnect()


def _disconnecting(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        _disconnect()
        return method(*args, **kwargs)

    return wrapper


def _deleting_locks(destroy: Callable[..., None]) -> Callable[..., None]:
    """The lock file of a SQLite test database would keep job periods for the next test run."""

    @functools.wraps(destroy)
    def wrapper(self: Any, test_database_name: str, verbosity: int) -> None:
        destroy(self, test_database_name, verbosity)
        if test_database_name and not self.is_in_memory_db(test_database_name):
            for suffix in ("", "-wal", "-shm"):
                Path(f"{test_database_name}.locks{suffix}").unlink(missing_ok=True)

    return wrapper


install()
setting_changed.connect(_on_setting_changed)
if settings.configured:
    _hide_urls()
else:
    request_started.connect(_hide_urls)
# PostgreSQL neither copies nor drops a database that has connections. Django sends no signal first,
# and a test runner of our own would not help under pytest-django.
for _name in ("clone_test_db", "destroy_test_db"):
    setattr(BaseDatabaseCreation, _name, _disconnecting(getattr(BaseDatabaseCreation, _name)))
with suppress(ImportError):  # Python can be built without sqlite3
    from django.db.backends.sqlite3.creation import DatabaseCreation

    DatabaseCreation._destroy_test_db = _deleting_locks(DatabaseCreation._destroy_test_db)
