"""Access requests and the access log, including emergency access and quotas."""

from p2pledger.moved import names_of

__getattr__ = names_of(__name__)
