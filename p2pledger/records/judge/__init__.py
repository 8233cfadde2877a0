"""Decide accesses in a member's services, with the chain's own judge on a local copy of the state."""
