"""Offer three beds, book one, read the ward and follow its events. Usage: python blocking.py WARD"""

import sys
from itertools import islice

import p2pledger

ward = int(sys.argv[1])
with p2pledger.connect() as ledger:  # It reads the same P2PLEDGER_* variables as the command line.
    beds = ledger.contract("beds")
    offered = beds.call("offer", ward=ward, beds=3)
    beds.call("book", ward=ward)
    print("free:", beds.row("wards", ward)["free"])
    for event in islice(beds.events(offered.cursor), 2):
        print(event.name, event.fields["free"])
