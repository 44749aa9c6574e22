from hashlib import sha256

from leasehold import Lost


def cached(locks, cache, key: str, compute):  # cache is a redis-py client, and compute returns bytes
    if (value := cache.get(key)) is not None:
        return value
    digest = sha256(key.encode()).hexdigest()  # a lock's name cannot be long or have a newline
    try:
        with locks.lock(f"compute/{digest}", wait=30):
            if (value := cache.get(key)) is None:
                value = compute()
                cache.set(key, value, ex=300)
    except Lost:  # a flush of the cache can delete the lock, but the value is still good
        if value is None:
            raise
    return value
