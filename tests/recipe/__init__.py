"""The README's section "In place of Redis", word for word."""
