"""Remove each check of a peer's message in turn, and see whether the simulator's default seeds notice."""
