"""Offer three beds, book one, read the ward and follow its events. Usage: python with_asyncio.py WARD"""

import asyncio
import sys

import p2pledger.aio


async def main(ward: int) -> None:
    async with p2pledger.aio.connect() as ledger:
        beds = await ledger.contract("beds")
        offered = await beds.call("offer", ward=ward, beds=3)
        booked = await beds.call("book", ward=ward)
        print("free:", (await beds.row("wards", ward))["free"])
        async for event in beds.events(offered.cursor):
            print(event.name, event.fields["free"])
            if event.transaction == booked.transaction:
                break


asyncio.run(main(int(sys.argv[1])))
