"""The shared member."""
