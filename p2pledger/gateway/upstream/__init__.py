"""Fetch records from the hospital's own FHIR server. No access is decided here."""

from p2pledger.moved import names_of

__getattr__ = names_of(__name__)
