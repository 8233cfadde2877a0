"""The narrated demo, which runs health transactions through real node processes on one machine."""
