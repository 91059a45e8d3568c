"""Small helpers that know nothing of rings or stores. Every layer may use them."""
