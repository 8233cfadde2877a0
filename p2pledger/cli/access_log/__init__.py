"""Commands that request access to records, and that show, export and verify the access log."""
