import unittest

import redis
from redis.exceptions import LockError, LockNotOwnedError

from leasehold import Invalid
from leasehold.redis import Lock
from support import REDIS


class DropIn(unittest.TestCase):
    def setUp(self):
        self.redis = self.enterContext(redis.from_url(REDIS, db=3))

    def lock(self, **options):
        return self.redis.lock(self.id(), lock_class=Lock, **options)

    def test_it_and_redis_py_exclude_each_other(self):
        ours, theirs = self.lock(blocking_timeout=0.05), self.redis.lock(self.id())
        with ours:
            self.assertTrue(ours.owned())
            self.assertFalse(theirs.acquire(blocking=False))
        with theirs:
            self.assertTrue(ours.locked() and not ours.owned())
            self.assertRaises(LockError, ours.__enter__)

    def test_the_timeout_is_the_ttl_and_can_be_extended(self):
        with self.lock(timeout=100) as lock:
            self.assertTrue(50 < self.redis.ttl(self.id()) <= 100)
            lock.extend(100)
            lock.extend(0, replace_ttl=True)
            self.assertTrue(150 < self.redis.ttl(self.id()) <= 200)

    def test_a_loss_raises_the_error_of_redis_py(self):
        with self.assertRaises(LockNotOwnedError), self.lock():
            self.redis.delete(self.id())
        self.assertRaises(LockError, self.lock().release)

    def test_no_setting_is_dropped(self):
        tls = REDIS.replace("redis:", "rediss:")
        with self.assertRaisesRegex(Invalid, "ssl_certfile"):
            Lock(redis.from_url(tls, ssl_certfile="client.pem"), "job")
        with self.assertRaisesRegex((Invalid, redis.RedisError), r"absent\.pem"):
            Lock(redis.from_url(tls, ssl_ca_certs="absent.pem"), "job").acquire(blocking=False)
        self.assertRaises(Invalid, self.lock().acquire, token="mine")
