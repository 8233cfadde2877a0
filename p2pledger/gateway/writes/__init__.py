"""Check and store the records that clients create or update."""
