"""Benchmarks of real clusters on one machine. bench/README.md defines the figures."""
