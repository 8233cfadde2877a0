"""A generated day of messages from the admission system and the laboratory."""
