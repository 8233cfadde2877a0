"""Who works at a hospital: the staff list, accounts, and their identities and credentials on the chain."""
