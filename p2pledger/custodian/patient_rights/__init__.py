"""A patient's complaints, notes and requests for correction, and the privacy officers' answers."""
