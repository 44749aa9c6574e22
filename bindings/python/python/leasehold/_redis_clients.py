"""The Leasehold client that has the same server and login as a client of redis-py."""

import weakref
from typing import Any
from urllib.parse import quote

import redis
import redis.asyncio

from ._client import Client
from ._errors import Invalid

# Leasehold always verifies the certificate and the host name.
_IMPLIED_TLS = {"ssl_cert_reqs", "ssl_check_hostname"}
_TLS_FILES = {"ssl_ca_certs": "ca", "ssl_certfile": "cert", "ssl_keyfile": "key"}
_SCHEMES: dict[object, str] = {
    connection: scheme
    for module in (redis, redis.asyncio)
    for connection, scheme in [
        (module.Connection, "redis"),
        (module.SSLConnection, "rediss"),
        (module.UnixDomainSocketConnection, "unix"),
    ]
}

_clients: dict[tuple[str, int], Client] = {}
"""By URL and the id of the credential provider."""


def client_for(original: Any) -> Client:
    url, provider = _connect_arguments(original)
    key = url, id(provider)
    if key not in _clients:
        # setdefault is atomic. A client that loses the race has not connected yet.
        client = Client(url, prefix="") if provider is None else _with_provider(url, provider)
        if _clients.setdefault(key, client) is client and provider is not None:
            weakref.finalize(provider, _clients.pop, key).atexit = False
    return _clients[key]


def _with_provider(url: str, provider: redis.CredentialProvider) -> Client:
    try:
        *user, _ = provider.get_credentials()
    except NotImplementedError:
        raise _needs_client("a credential provider without get_credentials()") from None
    # The client must not keep the provider alive, or neither would ever be collected.
    source = weakref.proxy(provider)

    def password() -> str:
        *current_user, current = source.get_credentials()
        if current_user != user:
            raise ValueError("the credential provider changed the user; only passwords can rotate")
        return str(current)

    login = f"{quote(user[0], safe='')}@" if user else ""
    return Client(url.replace("://", f"://{login}", 1), prefix="", password=password)


def _connect_arguments(client: Any) -> tuple[str, redis.CredentialProvider | None]:
    pool = getattr(client, "connection_pool", None)
    if pool is None or not (scheme := _SCHEMES.get(pool.connection_class)):
        raise _needs_client("Sentinel, Cluster or a custom connection class")
    settings = {key: value for key, value in pool.connection_kwargs.items() if value}
    for key in settings.keys() - _IMPLIED_TLS - _TLS_FILES.keys():
        if key.startswith("ssl_") or key == "redis_connect_func":
            raise _needs_client(key)
    user, password = (quote(settings.get(it, ""), safe="") for it in ("username", "password"))
    login = f"{user}:{password}@" if user or password else ""
    if scheme == "unix":
        place = quote(settings["path"])
    else:
        host, port = settings.get("host", "localhost"), settings.get("port", 6379)
        place = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    query = f"db={settings.get('db', 0)}"
    for key, option in _TLS_FILES.items():
        query += f"&{option}={quote(str(settings[key]))}" if key in settings else ""
    return f"{scheme}://{login}{place}?{query}", settings.get("credential_provider")


def _needs_client(what: str) -> Invalid:
    return Invalid(
        f"cannot derive a URL from a Redis client that uses {what}: pass lock_class="
        'functools.partial(Lock, client=leasehold.connect(url, prefix=""))'
    )
