"""The `p2pledger` command line."""
