"""Check the repository itself: the manual, names and pins, and new files in other languages (docs/testing.md)."""
