"""Leaving: how members stop, and how the ring goes on without them.

- ``hand_over`` gives a stopping member's partitions to the other members. ``attendance`` tracks
  which members stop, and which stay. ``shutdown`` then ends the run cleanly.
- ``departures`` distinguishes members that have exited from silent ones.
- ``removals`` decides when a member that stays away is removed, and ``lost_owners`` finds the
  partitions that could lose writes by such a removal.
"""
