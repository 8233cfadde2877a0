"""A node's durable storage: the LMDB ledger and state stores, their in-memory equivalents, and private files."""
