"""A small Django application that counts the visits of each user in the cache."""
