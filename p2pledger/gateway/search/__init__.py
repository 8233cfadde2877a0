"""FHIR search: R4's parameters, evaluating them on records, includes, subsets of elements, and stable pages."""
