"""Benchmarks beyond this machine: on SSH hosts, in Kubernetes, and against a consortium that already runs.

The controller (`fleet`, `validators`) runs a scenario as usual, but has an `agent` on each host start the validators
and the load processes. Agents are reached through `ssh`, or directly in Kubernetes. docs/research/benchmarks.md
is the guide.
"""
