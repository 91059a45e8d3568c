"""Optional integrations: Flask, FastAPI, Django, Channels, Socket.IO, Prometheus, and probes."""
