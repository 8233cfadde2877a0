"""Sealed records: how a house takes them in, keeps, hands out, copies and erases them, and how they are read."""
