"""Tables that `packages/code_tables.py` builds from open sources. Each module names its source, licence and date.

The codes and brand names come from the source. Their labels come from `default_terms`, and so are model-labelled.
"""
