import leasehold
import pytest

from tasks import locks, send_report


def test_the_report_is_sent_once_per_period(leasehold_store):
    assert [send_report(), send_report()] == ["sent", None]
    leasehold_store.simulate_loss("report")  # starts the next period
    assert send_report() == "sent"


def test_each_test_has_an_empty_store():
    assert send_report() == "sent"


def test_a_lost_lock_is_reported(leasehold_store):
    with pytest.raises(leasehold.Lost), locks.lock("accounts/7"):
        leasehold_store.simulate_loss("accounts/7")
