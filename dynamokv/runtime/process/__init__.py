"""One running member or client: its core, transport, store and timers on one event loop."""
