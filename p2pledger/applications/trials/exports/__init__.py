"""Readers for the files that clinical data systems export, one module per format.

`p2pledger.applications.trials.rows` detects the format and calls the right reader. What a reader returns is hashed into
data cuts, so a change to it needs a new `rows.ROW_FORMAT`, and the old reading must be kept, as it is in `legacy`.
"""
