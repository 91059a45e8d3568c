"""Locks and leader elections, built on leases in atomic keys."""
