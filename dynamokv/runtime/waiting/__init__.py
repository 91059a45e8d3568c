"""Messages that a member cannot serve yet: ``line`` keeps them in order, and ``needs`` says which
rows and keys each one concerns."""
