"""Derive label tables from the releases of SNOMED CT, RxNorm and LOINC, or from a terminology server."""
