"""Typed buckets. All modules but ``revisions`` need pydantic, and wait for the first ``type=``."""
