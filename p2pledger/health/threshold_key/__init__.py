"""Distributed key generation (DKG) and resharing of the threshold key that records are encrypted to."""
