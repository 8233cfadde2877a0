"""Encrypted records: their format, how a vault stores and serves them, and how readers and patients decrypt them."""
