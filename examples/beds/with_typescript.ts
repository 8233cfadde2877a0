// Offer three beds, book one, read the ward's row and follow its events. See docs/reference/typescript.md.
import { readFileSync } from 'node:fs'
import { connect } from 'p2pledger'
import { abi } from './beds.ts'

const { P2PLEDGER_PORTAL: url = '', P2PLEDGER_CHAIN: chain = '', P2PLEDGER_AT: at = '' } = process.env
const ward = BigInt(process.argv[2]!)
const ledger = await connect({ url, chain, at, wallet: readFileSync(process.env.P2PLEDGER_WALLET!, 'utf8') })
const beds = await ledger.contract(abi)
const offer = await beds.call('offer', { ward, beds: 3 })
const booking = await beds.call('book', { ward })
console.log(`free: ${(await beds.row('wards', ward))?.free}`)
for await (const event of beds.events({ from: offer.cursor })) {
  if (event.name === 'Changed' && event.fields.ward === ward) console.log(`${event.name} ${event.fields.free}`)
  if (event.transaction === booking.transaction) break
}
ledger.close()
