"""Turn a seed into a case. Like the oracle, the generators import nothing from the product."""
