"""Scripts that generate the product's FHIR tables from HL7's and CDC's files, or compare them."""
