"""Nodes in the test's own process, which answer the library and the command line."""
