"""Leases exist only while they save more than they cost."""

from dynamokv.protocol.extensions.leases.holder.balance import ADVANCE, SAVINGS_MAX, Balance


def seconds_without(balance, now):
    """Writes use up the savings. Returns how long it takes until reads bring leases back."""
    balance.count(0, int(9 * SAVINGS_MAX), 0, now)
    began = now
    while not balance.pays:
        now += 1
        balance.estimate(100, 0, now)
    return now - began


def test_leases_begin_with_reads_that_outweigh_the_writes():
    balance = Balance(16)
    balance.estimate(1000, 5000, 0)
    balance.estimate(15, 0, 0)
    assert not balance.pays
    balance.estimate(1, 0, 0)
    assert balance.pays


def test_the_first_hits_have_time_to_come():
    balance = Balance(1)
    balance.estimate(1, 0, 0)
    balance.count(0, 1000, 100, 0)
    assert balance.pays


def test_leases_that_did_not_pay_are_tried_less_and_less_often_until_they_do():
    balance = Balance(1)
    balance.estimate(1, 0, 0)
    assert [seconds_without(balance, 100 * at) for at in range(6)] == [1, 2, 4, 8, 16, 16]
    balance.count(int(ADVANCE), 0, 0, 700)
    assert seconds_without(balance, 700) == 1


def test_earlier_hits_do_not_pay_forever():
    balance = Balance(1)
    balance.estimate(1, 0, 0)
    balance.count(10**9, 0, 0, 0)
    balance.count(0, int(9 * SAVINGS_MAX), 0, 0)
    assert not balance.pays
