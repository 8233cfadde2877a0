"""Continue on a new chain after the old one has permanently lost its quorum."""
