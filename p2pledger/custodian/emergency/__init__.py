"""Keep patients' emergency summaries, and the journal of those that were opened without the chain."""
