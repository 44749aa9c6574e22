from contextlib import suppress
from hashlib import sha256

from leasehold import Lost


def cached(locks, cache, key: str, compute):  # cache is a redis-py client, and compute returns bytes
    if (value := cache.get(key)) is not None:
        return value
    digest = sha256(key.encode()).hexdigest()  # a lock's name cannot be long or have a newline
    name = f"compute/{digest}"
    if not (guard := locks.lock(name).try_acquire()):
        with suppress(Lost), locks.lock(name, shared=True):  # all readers wake together
            value = cache.get(key)
        if value is not None:
            return value
        guard = locks.lock(name).acquire()  # the first caller has failed, so take turns
    try:
        with guard:
            if (value := cache.get(key)) is None:
                value = compute()
                cache.set(key, value, ex=300)
    except Lost:  # a flush of the cache can delete the lock, but the value is still good
        if value is None:
            raise
    return value
