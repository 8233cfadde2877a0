"""Who is who at one organisation: the patient directory, staff accounts, and the recorded ways of naming both."""
