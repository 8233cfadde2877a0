"""A validator's secrets at run time: the HSM, key erasure, deposits, and threshold key shares."""
