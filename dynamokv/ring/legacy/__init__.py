"""Placement by tokens, which the first release used. It only converts old data directories."""
