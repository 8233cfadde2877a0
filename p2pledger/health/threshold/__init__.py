"""Threshold cryptography: keys that can be used only when t of n validators cooperate.

The package is pure. It has no clock or disk, and the caller supplies all randomness. In names, to *seal* means to
encrypt to a public key, a *box* key is an X25519 key, and the *joint key* is the threshold key.
"""
