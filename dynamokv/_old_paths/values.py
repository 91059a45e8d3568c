"""``dynamokv.api.values``, for the pickles of release 0.8."""

from dynamokv.api.serializers.values import CborSerializer, TypedSerializer
