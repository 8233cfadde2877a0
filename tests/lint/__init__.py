"""Check the new files of every language but Python with that language's usual tools (docs/testing.md)."""
