"""Contracts for the custody of serialised medicines."""

from p2pledger.moved import names_of

__getattr__ = names_of(__name__)
