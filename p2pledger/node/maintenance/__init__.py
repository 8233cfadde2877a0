"""Maintain a node's stores: archives, compaction, snapshots and re-execution."""
