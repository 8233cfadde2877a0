"""Seeded sequences of maintenance procedures, with real commands and processes. docs/testing.md describes them."""
