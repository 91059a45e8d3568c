"""Siblings, the values of concurrent writes, and the resolvers that make one value of them."""
