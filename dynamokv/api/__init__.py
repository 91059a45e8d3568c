"""The public API, and all that runs in the caller's process.

The files here are the public classes. Each folder is a feature, except ``plumbing/``, which they
share, ``for_adapters/`` and ``_generated/``. The blocking and the asyncio classes run the same code
for each call.
"""
