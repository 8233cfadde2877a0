"""Track serialised medicines from the manufacturer to the patient, with EPCIS capture and queries."""
