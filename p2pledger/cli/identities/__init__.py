"""Commands for wallets, identities, guardians and key recovery."""
