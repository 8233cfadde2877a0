"""Tests of the tests: each of these puts defects into the product, and fails if nothing notices them."""
