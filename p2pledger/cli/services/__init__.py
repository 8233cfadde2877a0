"""Commands that run the FHIR gateway, the portal and e-mail notices."""
