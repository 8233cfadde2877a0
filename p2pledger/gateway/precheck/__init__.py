"""Predict what the chain will allow. A prediction grants nothing."""
