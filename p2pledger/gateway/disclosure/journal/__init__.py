"""Keep signed accesses on disk while the chain cannot decide, and submit them afterwards."""
