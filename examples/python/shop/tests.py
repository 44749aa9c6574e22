from django.test import SimpleTestCase
from leasehold.django import locks
from leasehold.testing import memory_store


class Reports(SimpleTestCase):
    def test_a_report_is_sent_once(self):
        self.enterContext(memory_store())  # or in setUp
        report = locks.once_per("report", "1h")
        self.assertEqual([report.run(lambda: "sent") for _ in range(2)], ["sent", None])
