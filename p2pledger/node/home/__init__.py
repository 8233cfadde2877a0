"""A node's home directory: its layout, keys, stores, disk usage and backup."""

from p2pledger.moved import names_of

__getattr__ = names_of(__name__)
