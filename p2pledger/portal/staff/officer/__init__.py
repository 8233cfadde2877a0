"""The server side of the privacy officer's console: the access log, complaints, reviews and deletions."""
