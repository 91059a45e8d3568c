"""Optional integrations: Flask, FastAPI, Django, Prometheus, and probes for ASGI and WSGI."""
