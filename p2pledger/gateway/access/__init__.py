"""Decide which records a reader may see, and make sure that the ledger logs each decision."""
