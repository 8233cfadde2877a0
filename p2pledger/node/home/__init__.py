"""The node's part of a home (`p2pledger.home`): opening its stores, disk usage and backup."""

from p2pledger.moved import names_of

__getattr__ = names_of(__name__)
