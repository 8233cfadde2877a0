"""Vital signs: from monitors to anchors on the chain, and to the patient's records."""
