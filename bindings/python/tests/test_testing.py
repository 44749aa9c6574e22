"""`leasehold.testing`, and what the usual mistakes are told."""

import leasehold
from leasehold.testing import memory_store
from support import REDIS, Case


class Testing(Case):
    url = REDIS

    def test_memory_store_redirects_every_client_until_it_ends(self):
        other = self.enterContext(leasehold.connect(REDIS, wait=0, ttl=7))
        lock, job = other.lock("redirected"), self.locks.once_per("job", "1h")
        for _ in range(2):
            with memory_store() as store, lock as guard:
                self.assertEqual([job.run(lambda: 1), job.run(lambda: 1)], [1, None])
                self.assertRaises(leasehold.Busy, other.lock("job").acquire)
                other.close()
                self.assertEqual((guard.ttl, len(store.list())), (7, 2))
                late = other.lock("redirected")
        self.assertTrue(self.is_free())
        with lock:
            self.assertIsNone(late.try_acquire())

    def test_a_real_store_explains_why_it_simulates_no_loss(self):
        with self.assertRaisesRegex(leasehold.Error, "on a redis store") as caught:
            self.locks.simulate_loss("job")
        self.assertIn("memory:", caught.exception.hint)

    def test_the_advice_fits_the_wrong_name(self):
        for names, advice in [
            ([42], "invoices/"),
            (["a", 5], "keywords"),
            ([["a", "b"]], "separate arguments"),
            ([b"a"], "decode"),
            ([print], "decorator"),
        ]:
            self.assertRaisesRegex(TypeError, advice, self.locks.lock, *names)
