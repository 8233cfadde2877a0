"""The clinical rules of a summary: what is current, which result counts, which records are about one drug, what warns.

The portal applies the same rules in the browser (`web/src/clinical/`). Both take their codes from `codes.py`, and both
must pass the cases in `tests/unit/health/fhir/clinical/cases.json`. A change to a rule starts with a new case.
"""
