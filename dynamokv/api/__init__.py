"""The public API, and all that runs in the caller's process.

The files in this folder define the public classes. Each subfolder implements one feature, with
three exceptions:

- ``plumbing/`` has the code that the features share.
- ``for_adapters/`` has what adapters, commands and backups need beyond the public API.
- ``_generated/`` has the blocking copies of the asyncio methods.

The blocking and the asyncio classes run the same code for each call.
"""
