"""Consents: granting and revoking them, proxies, and how an access request is evaluated against them."""

from p2pledger.moved import names_of

__getattr__ = names_of(__name__)
