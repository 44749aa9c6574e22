"""Translates an entry of Django's `DATABASES` into a store URL.

Only options that cannot affect the server, the login or TLS are dropped. Others reach the URL,
whose parser refuses those that it does not know.
"""

import os
from typing import Any
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

from django.core.exceptions import ImproperlyConfigured

_POSTGRES_DRIVER_OPTIONS = ("context", "cursor_factory", "prepare_threshold")
_MYSQL_DRIVER_OPTIONS = (
    "client_flag",
    "compress",
    "conv",
    "init_command",
    "local_infile",
    "multi_statements",
    "sql_mode",
)


def connect_arguments(database: Any) -> tuple[str, str | None]:
    """The URL and the password. Backends such as PostGIS have the vendor of their base class."""
    if database.vendor == "sqlite":
        return _sqlite(database), None
    if database.vendor not in ("postgresql", "mysql"):
        raise ImproperlyConfigured(
            f"DATABASES[{database.alias!r}] is not PostgreSQL, MySQL or SQLite, so it cannot "
            'keep locks: set LEASEHOLD = {"DATABASE": ALIAS} or {"URL": ...}'
        )
    given = database.get_connection_params()
    options = {key: it for key, it in given.items() if it is not None and it != ""}
    password = options.pop("password", None) or options.pop("passwd", None)
    return (_mysql if database.vendor == "mysql" else _postgres)(database, options), password


def has_same_locks(named: str, own: str, has_prefix: bool) -> bool:
    """Whether the URL `named` has the locks of `own`, which `connect_arguments` has returned."""
    try:
        options = dict(parse_qsl(urlsplit(named).query))
        has_other_prefix = bool(options.get("prefix")) and not has_prefix
        has_other_schema = options.get("schema", "public") not in ("public", "leasehold")
        return _place(named) == _place(own) and not has_other_prefix and not has_other_schema
    except ValueError:
        return False


def _place(url: str) -> tuple[str, ...]:
    """The kind of store, its address and its database, however the URL spells them."""
    parts = urlsplit(url.removeprefix("jdbc:"))
    kind, options = parts.scheme.partition("+")[0], dict(parse_qsl(parts.query))
    if kind == "file":
        return kind, os.path.realpath(os.path.expanduser(unquote(parts.path)))
    kind = {"postgresql": "postgres", "mariadb": "mysql"}.get(kind, kind)
    defaults = os.environ if kind == "postgres" else dict[str, str]()
    host = options.get("host") or unquote(parts.hostname or "") or defaults.get("PGHOST", "")
    port = options.get("port") or parts.port or defaults.get("PGPORT")
    name = options.get("dbname") or unquote(parts.path[1:]) or defaults.get("PGDATABASE", "")
    is_local = host in ("", "localhost", "127.0.0.1", "::1") or host.startswith("/")
    port = port or (5432 if kind == "postgres" else 3306)
    return kind, "" if is_local else host.lower(), str(port), name


def _sqlite(database: Any) -> str:
    if database.is_in_memory_db():
        return "memory:"
    name = os.fspath(database.settings_dict["NAME"])
    path = unquote(urlsplit(name).path) if name.startswith("file:") else name
    # A file of its own, or a write transaction of the application would block renewals.
    return f"file:{quote(os.path.realpath(path))}.locks"


def _postgres(database: Any, options: dict[str, Any]) -> str:
    if "service" in options or os.environ.get("PGSERVICE"):
        raise ImproperlyConfigured(
            "the lock store cannot read a PostgreSQL service (OPTIONS or PGSERVICE): put its "
            'settings into DATABASES, or set LEASEHOLD = {"URL": ...}'
        )
    if role := database.settings_dict["OPTIONS"].get("assume_role"):
        escaped = role.replace("\\", "\\\\").replace(" ", "\\ ")
        # The URL's options replace those of the variable, which Django's connections still get.
        own = options.get("options", os.environ.get("PGOPTIONS", ""))
        options["options"] = f"{own} -c role={escaped}".strip()
    if "sslcert" in options and "PGSSLKEY" not in os.environ:
        # libpq's default. In a URL, `sslcert` without a key would name the CA.
        options.setdefault("sslkey", os.path.expanduser("~/.postgresql/postgresql.key"))
    _verify_as_libpq_does(options)
    return f"postgres://?{_query(options, _POSTGRES_DRIVER_OPTIONS)}"


def _verify_as_libpq_does(options: dict[str, Any]) -> None:
    """libpq has a default CA file, and with any CA file `require` means `verify-ca`."""
    mode = options.get("sslmode") or os.environ.get("PGSSLMODE")
    default = os.environ.get("PGSSLROOTCERT") or os.path.expanduser("~/.postgresql/root.crt")
    ca = options.get("sslrootcert", default)
    if mode in ("require", "verify-ca", "verify-full") and os.path.exists(ca):
        options.update(sslrootcert=ca, sslmode="verify-ca" if mode == "require" else mode)


def _mysql(database: Any, options: dict[str, Any]) -> str:
    host, port = options.pop("host", "localhost"), options.pop("port", 3306)
    host = f"[{host}]" if ":" in host and not host.startswith("[") else host
    name = options.pop("database", None) or options.pop("db", "")
    _translate_mysql_tls(options, is_pymysql=database.Database.__name__ == "pymysql")
    query = _query(options, _MYSQL_DRIVER_OPTIONS)
    return f"mysql://{host}:{port}/{quote(name, safe='')}?{query}"


def _translate_mysql_tls(options: dict[str, Any], is_pymysql: bool) -> None:
    """The URL asks for at least what the driver does. Of several modes, the strictest counts."""
    ssl = options.pop("ssl", None)
    if options.pop("ssl_disabled", False):
        options["ssl_mode"] = "disabled"
    elif ssl and not isinstance(ssl, dict | bool):
        raise ImproperlyConfigured(
            'the lock store cannot use an SSLContext: give OPTIONS["ssl"] as a dict of '
            'ca, cert and key, or set LEASEHOLD = {"URL": ...}'
        )
    elif ssl or any(key.startswith("ssl_") and it for key, it in options.items()):
        files = dict(ssl) if isinstance(ssl, dict) else {}
        verifies_host = files.pop("check_hostname", is_pymysql and "ca" in files)
        mode = "verify_identity" if verifies_host else "verify_ca" if "ca" in files else "required"
        options.update({f"ssl_{key}": it for key, it in files.items()})
        options.setdefault("ssl_mode", mode)


def _query(options: dict[str, Any], dropped: tuple[str, ...]) -> str:
    kept = {key: it for key, it in options.items() if key not in dropped}
    plain = {key: str(it).lower() if isinstance(it, bool) else it for key, it in kept.items()}
    return urlencode(plain, quote_via=quote)
