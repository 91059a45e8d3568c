"""Transactions: ``kv.transact`` changes several atomic keys, or none of them."""
