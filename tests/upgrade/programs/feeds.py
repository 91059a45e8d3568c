"""An application with a feed."""

import threading


def create(kv):
    kv.atomic("orders").create_feed("search", existing=True)


def write_and_follow(kv):
    """The new values of all changes. The last is written while the follower waits."""
    orders = kv.atomic("orders")
    orders.put("a", "seen")
    with orders.changes("search") as follower:
        changes = follower.get()
        threading.Timer(0.2, orders.put, ("a", "awaited")).start()
        return [it.new for it in changes + follower.get()]
