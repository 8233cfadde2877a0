"""List, search and hand out the records of a vault that a reader may see."""
