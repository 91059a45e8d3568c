"""A transaction that processes of any release since 0.7.0 can run. It imports nothing."""


def transfer(kv, timeout):
    """Move one unit between two accounts, and return both balances."""
    bank = kv.atomic("bank")
    return kv.transact(lambda tx: [tx[bank].decr("ada"), tx[bank].incr("bob")], timeout=timeout)
