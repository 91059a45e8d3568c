"""Listings: ``keys``, ``items`` and ``estimated_count``, page by page."""
