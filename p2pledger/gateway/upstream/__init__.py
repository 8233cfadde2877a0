"""Fetch records from the hospital's own FHIR server. No access is decided here."""
