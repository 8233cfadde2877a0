"""Lengths of time in milliseconds, which is the unit of block time."""

DAY_MS = 24 * 3600 * 1000
