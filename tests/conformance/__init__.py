"""Other libraries' own tests, run against our adapters on a real ring: ``make conformance``."""
