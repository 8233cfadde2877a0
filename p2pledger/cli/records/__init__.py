"""Commands that ingest, read, back up and erase records, and that run the vault."""
