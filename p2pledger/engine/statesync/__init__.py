"""State sync: download a recent state from peers, serve ours to them, and install what was received."""
