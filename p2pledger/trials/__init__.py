"""Clinical trials from their design to their report: the papers of a study, and what the chain says of it."""
