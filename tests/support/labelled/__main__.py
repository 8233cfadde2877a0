"""`python -m tests.support.labelled`: print both error rates of the built-in labelling, and each record that is
wrong.
"""

from tests.support.labelled.errors import PARTS, errors_in

for part in PARTS:
    print(errors_in(part))
