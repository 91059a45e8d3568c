"""Typed buckets. The first bucket with ``type=`` imports these modules, which need pydantic."""
