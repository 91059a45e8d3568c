"""The planner's functions without their pauses."""

from dynamokv.ring import admission, replanning
from dynamokv.ring.stepwise import at_once

replan = at_once(replanning.replan)
plan_in_room = at_once(admission.plan_in_room)
