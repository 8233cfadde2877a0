"""A hospital as a whole: what its services derive from config.toml, their folders, and trying them as a client."""
