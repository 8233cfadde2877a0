"""Wallets: people's keys, the consents and credentials they sign, and the recovery of lost keys."""
