// More declined calls than the chain's limit of refusals, and then a good one. test_typescript.py runs this.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { Declined, connect } from 'p2pledger'
import { abi } from './beds.ts'

const { P2PLEDGER_PORTAL: url = '', P2PLEDGER_CHAIN: chain = '', P2PLEDGER_AT: at = '' } = process.env
const ledger = await connect({ url, chain, at, wallet: readFileSync(process.env.P2PLEDGER_WALLET!, 'utf8') })
const beds = await ledger.contract(abi)
const results = await Promise.allSettled(Array.from({ length: 250 }, () => beds.call('book', { ward: 1n })))
for (const result of results) assert.ok(result.status === 'rejected' && result.reason instanceof Declined)
await beds.call('offer', { ward: 1n, beds: 1n })
assert.equal((await beds.call('book', { ward: 1n })).events.length, 1)
ledger.close()
