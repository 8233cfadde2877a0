"""Inputs and sequences that a generator or a model checker draws, judged by a model or a property."""
