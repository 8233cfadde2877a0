"""Implement FHIR search: R4's parameters, matching and sorting records, subsets of elements, and stable pages."""
