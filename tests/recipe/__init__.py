"""The recipes of the README and of ``docs/operate/deployment.md``, word for word."""
