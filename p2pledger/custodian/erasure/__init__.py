"""Decide erasure requests, and carry them out in the vault, its replicas and its backups."""

from p2pledger.moved import names_of

__getattr__ = names_of(__name__)
