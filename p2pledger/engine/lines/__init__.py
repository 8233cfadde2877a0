"""The line store: the lines of hash-chained logs, kept outside the state and verified against the heads in it."""
