"""A chain in memory, and stages on which a test drives consensus, the engine or the network."""
