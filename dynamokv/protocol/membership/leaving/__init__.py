"""Leaving: how members stop, and how the ring goes on without them.

- ``hand_over`` gives a stopping member's partitions to the others, whose ``attendance`` lists who
  stays. ``shutdown`` then ends the run cleanly.
- ``departures`` distinguishes members that have exited from silent ones.
- ``removals`` decides when a member that stays away is removed, and ``lost_owners`` which
  partitions that would lose.
"""
