import redis
from leasehold.redis import Lock


class Redis(redis.Redis):
    def lock(self, *args, **kwargs):
        return super().lock(*args, **kwargs, lock_class=Lock)
