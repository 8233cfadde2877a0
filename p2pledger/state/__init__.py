"""The replicated key-value state: read-only views, in-memory overlays, a read cache and the Merkle tree."""
