"""``dynamokv.api.feeds.messages``, for the pickles of release 0.8."""

from dynamokv.api.channels.messages import Message
