"""All applications."""
