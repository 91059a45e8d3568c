"""Secondary indexes of atomic buckets, and their queries."""
