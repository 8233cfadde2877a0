"""Get the chain's permission for records, and release them through one gate, which also logs them."""
