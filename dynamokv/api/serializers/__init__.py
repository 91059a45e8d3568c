"""Serializers: from the application's values to bytes, and back."""
