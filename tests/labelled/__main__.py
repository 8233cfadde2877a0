"""`python -m tests.labelled`: print both error rates of the built-in labelling, and each record that is wrong."""

from tests.labelled.errors import PARTS, errors_in

for part in PARTS:
    print(errors_in(part))
