"""Store signed accesses while the chain cannot decide, and submit them afterwards."""
