"""``rewrite``: writes all items of a bucket again, in the form of its present class."""
