"""A real node and its stores, in the test's own process."""
