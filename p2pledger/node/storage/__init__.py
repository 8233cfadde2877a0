"""A node's durable storage: the LMDB ledger and state stores, their in-memory equivalents, and key shares."""
