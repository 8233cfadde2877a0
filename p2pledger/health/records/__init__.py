"""What the chain knows about records: commitments, versions, erasure and integrity alerts."""

from p2pledger.moved import names_of

__getattr__ = names_of(__name__)
