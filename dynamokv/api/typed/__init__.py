"""Typed buckets. All modules but ``revisions`` need pydantic, so they are imported only when the
application first passes ``type=``."""
