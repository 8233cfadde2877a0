"""The forms in which FHIR resources are sent and changed: XML, JSON Patch and FHIRPath Patch."""
