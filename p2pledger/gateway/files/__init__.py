"""Hold, parse and send files (Binary resources) that may be far larger than a record. No access is decided here."""
