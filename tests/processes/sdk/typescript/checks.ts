// What a program sees of the packed package. test_typescript.py runs `node checks.ts NAME NUMBER` for each check, where
// NUMBER is a key that nothing else uses. The file is also compiled strictly, which tests the generated types.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { Declined, InvalidInput, OutcomeUnknown, ProofError, Refused, Rejected, Superseded, connect } from 'p2pledger'
import type { ConnectOptions, Ledger } from 'p2pledger'
import { type Entry, abi } from './kinds.ts'

const { P2PLEDGER_PORTAL: url = '', P2PLEDGER_CHAIN: chain = '', P2PLEDGER_AT: at = '', RELAY = '' } = process.env
const read = (variable: string) => readFileSync(process.env[variable]!, 'utf8')
const own = BigInt(process.argv[3]!)
const ledgers: Ledger[] = []
const SOON = { timeoutMs: 4_000 }

async function ledgerWith(options: ConnectOptions) {
  ledgers.push(await connect(options))
  return ledgers.at(-1)!
}

const service = (address: string | string[] = url) =>
  ledgerWith({ url: address, chain, at, wallet: read('P2PLEDGER_WALLET') })
const open = async (address?: string | string[]) => (await service(address)).contract(abi)
const through = (lie: string) => open(`${RELAY}/${lie}`)
const range = (count: number) => [...Array(count).keys()]

async function take<T>(items: AsyncIterable<T>, count = Infinity): Promise<T[]> {
  const taken: T[] = []
  for await (const item of items) if (taken.push(item) === count) break
  return taken
}

async function thrown<T>(promise: Promise<unknown>, kind: abstract new (...parts: never[]) => T): Promise<T> {
  const error: unknown = await promise.then(
    () => 'nothing was thrown',
    (error) => error,
  )
  assert.ok(error instanceof kind, String(error))
  return error
}

/** Make a call whose result a relay lies about, and check that it has run once all the same. */
async function callDespite(lie: string, cause: RegExp) {
  const [honest, lying] = [await open(), await through(lie)]
  await honest.call('count', { counter: -own }) // The relay needs a true receipt of another call.
  const unknown = await thrown(lying.call('count', { counter: own }, SOON), OutcomeUnknown)
  assert.ok(unknown.cause instanceof ProofError)
  assert.match(unknown.message, cause)
  assert.deepEqual((await honest.send(unknown.signed)).events[0]?.fields, { counter: own, total: 1n })
  assert.equal(await honest.row('counts', own), 1n)
}

const CHECKS: Record<string, () => Promise<void>> = {
  async values() {
    const kinds = await open()
    const amounts = [-1n, -33n, -129n, -(2n ** 31n) - 1n, -(2n ** 63n), 2n ** 53n + 1n, 2n ** 63n - 1n]
    const lines = [{ code: 'J1100' }, { code: '99213', units: 2 }]
    await Promise.all(
      amounts.map(async (amount) => {
        const { events } = await kinds.call('store', { number: amount, amount, stage: 'open', lines })
        assert.deepEqual(events[0], { name: 'Stored', fields: { number: amount, amount } })
        const entry: Entry | null = await kinds.row('entries', amount)
        const stored = [
          { code: 'J1100', units: -7n },
          { code: '99213', units: 2n },
        ]
        assert.deepEqual(entry, { owner: process.env.HOSPITAL_ID, amount, stage: 'open', lines: stored })
      }),
    )
    await kinds.call('file', { number: -own, paper: new Uint8Array(32).fill(0xab), is_signed: false })
    assert.equal(await kinds.row('papers', [-own, 'AB'.repeat(32)]), false)
    assert.equal(await kinds.row('papers', [own, 'ab'.repeat(32)]), null)
    const papers = await take(kinds.rows('papers', { equal: [-own] }))
    assert.deepEqual(papers, [{ key: [-own, 'ab'.repeat(32)], value: false }])
  },

  async mistakes() {
    const kinds = await open()
    const entry = { number: own, amount: 1, stage: 'void', lines: [] } as const
    await kinds.call('store', entry)
    const declined = await thrown(kinds.call('store', entry), Declined)
    assert.deepEqual([declined.message, declined.isFault], ['kinds: this entry exists', false])
    assert.equal((await thrown(kinds.lookUp(declined.id), Declined)).reason, 'this entry exists')
    const fault = await thrown(kinds.call('wait', { place: { queue: own, rank: 0 } }), Declined)
    assert.deepEqual([fault.reason, fault.isFault], ['division by zero', true])
    // @ts-expect-error There is no such action.
    await thrown(kinds.call('stor', entry), InvalidInput)
    // @ts-expect-error A str is one of the contract's words.
    await thrown(kinds.call('store', { ...entry, stage: 'free text' }), InvalidInput)
    // @ts-expect-error An argument is missing.
    await thrown(kinds.call('count', {}), InvalidInput)
    // @ts-expect-error The key is an int.
    await thrown(kinds.row('counts', '1'), InvalidInput)
    // @ts-expect-error The index has two fields.
    await thrown(kinds.page('by_stage', { equal: ['open', 1, 2] }), InvalidInput)
    await thrown(kinds.call('store', { ...entry, lines: [{ code: 'Jane Doe' }] }), InvalidInput)
    await thrown(ledgers[0]!.contract({ ...abi, name: 'missing' }), InvalidInput)
    await thrown(ledgers[0]!.contract({ ...abi, program: '00'.repeat(32) }), InvalidInput)
    await thrown(connect({ url, chain: '00'.repeat(32), key: '11'.repeat(32) }), ProofError)
    const stranger = await (await ledgerWith({ url, chain, key: '11'.repeat(32) })).contract(abi)
    assert.match((await thrown(stranger.row('counts', 1), Rejected)).message, /E_ROLE/)
    const unknown = await thrown(stranger.call('count', { counter: own }), OutcomeUnknown)
    assert.ok(unknown.cause instanceof Rejected && unknown.message.includes('E_UNKNOWN_SENDER'))
  },

  async keys() {
    const wallet = read('SEALED_WALLET')
    await thrown(connect({ url, chain, at, wallet }), InvalidInput)
    const sealed = await ledgerWith({ url, chain, at: process.env.HOSPITAL_ID!, wallet, passphrase: 'e\u0301\u00a0x' })
    assert.equal(sealed.account, (await service()).account)
    const hospital = await ledgerWith({ url: [process.env.DOWN!, url], chain, key: read('HOSPITAL_KEY') })
    const untyped = await hospital.contract(JSON.parse(readFileSync('kinds.json', 'utf8')))
    await untyped.call('count', { counter: own })
    assert.equal(await untyped.row('counts', own), 1n)
  },

  /** Two clients, which know nothing of each other, make equal calls with one key and the same clock. */
  async parallel() {
    const now = Date.now()
    Date.now = () => now
    const clients = [await open(), await open()]
    const results = await Promise.all(range(120).map((at) => clients[at % 2]!.call('count', { counter: own })))
    const totals = results.flatMap(({ events }) => events.map((one) => (one.name === 'Counted' ? one.fields.total : 0)))
    assert.deepEqual(new Set(totals), new Set(range(120).map((at) => BigInt(at + 1))))
    assert.equal(await clients[0]!.row('counts', own), 120n)
  },

  async lookUp() {
    const [first, second] = [await open(), await open()]
    const [call, rival] = [
      await first.prepare('count', { counter: own }),
      await second.prepare('count', { counter: own }),
    ]
    assert.equal(await second.lookUp(call.id), null)
    const result = await first.send(call.signed)
    assert.deepEqual([await second.send(call.signed), await second.lookUp(call.id)], [result, result])
    await thrown(second.send(rival.signed), Superseded)
    await thrown(first.lookUp(rival.id), Superseded)
    assert.equal(await first.row('counts', own), 1n)
  },

  async listing() {
    const [writer, kinds] = [await open(), await open()]
    const ranks = [-(2n ** 40n), -300n, -1n, 1n, 2n, 256n, 257n]
    await Promise.all([
      ...ranks.map((rank) => writer.call('wait', { place: { queue: own, rank } })),
      writer.call('wait', { place: { queue: -own, rank: 5 } }),
      ...[3n, -2n, 1n].map((amount) =>
        writer.call('store', { number: own * 1000n + amount, amount, stage: 'paid', lines: [] }),
      ),
    ])
    const page = await kinds.page('waiting', { equal: [own], limit: 3 })
    assert.deepEqual([page.rows.map(({ key }) => key.rank), page.isComplete], [ranks.slice(0, 3), true])
    const rest = await take(kinds.rows('waiting', { equal: [own], limit: 2, after: page.next! }))
    assert.deepEqual(
      rest.map(({ key }) => key.rank),
      ranks.slice(3),
    )
    const paid = await take(kinds.rows('by_stage', { equal: ['paid'], limit: 2 }))
    assert.deepEqual(
      paid.map(({ value }) => value.amount),
      [-2n, 1n, 3n],
    )
    assert.ok((await take(kinds.rows('waiting', { limit: 5 }))).length > ranks.length)
    assert.deepEqual((await kinds.page('waiting', { equal: [0] })).rows, [])
    await thrown(kinds.page('entries', { after: page.next! }), InvalidInput)
  },

  async events() {
    const kinds = await open()
    const { cursor, transaction } = await kinds.call('store', { number: own, amount: 5, stage: 'void', lines: [] })
    const live = take(kinds.events({ from: cursor }), 3)
    await kinds.call('count', { counter: own })
    const [first, second, third] = await live
    assert.deepEqual([first?.transaction, first?.next, third?.name], [transaction, cursor, 'Counted'])
    assert.deepEqual(await take(kinds.events({ from: second!.next }), 1), [third])
    await thrown(take(kinds.events({ signal: AbortSignal.timeout(500) })), DOMException)
    const waiting = take(kinds.events())
    ledgers[0]!.close()
    assert.match((await thrown(waiting, Error)).message, /closed/)
  },

  /** The contract `upgraded` was this one, and has since got further fields. `upgraded.json` is its new ABI. */
  async upgrade() {
    const ledger = await service()
    const [before, after] = [
      await ledger.contract({ ...abi, name: 'upgraded' }),
      await ledger.contract(JSON.parse(readFileSync('upgraded.json', 'utf8'))),
    ]
    await thrown(before.call('count', { counter: 1 }), InvalidInput)
    assert.match((await thrown(after.send(process.env.OLD_CALL!), Refused)).message, /upgraded or retired/)
    await after.call('count', { counter: 1 })
    const entry = { owner: process.env.HOSPITAL_ID, amount: 5n, stage: 'open', lines: [] }
    assert.deepEqual([await before.row('entries', 1), await after.row('entries', 1)], [entry, { ...entry, due: -1n }])
    const [old, current] = [await take(before.events({ from: '1:0' }), 5), await take(after.events({ from: '1:0' }), 5)]
    const names = ['contract-changed', 'Stored', 'Stored', 'contract-changed', 'Counted']
    assert.deepEqual(
      [old.map(({ name }) => name), current.map(({ name }) => name)],
      [names.with(4, 'other-version'), names],
    )
    assert.deepEqual(old[4]?.name === 'other-version' && old[4].fields.values, { counter: 1n, sum: 1n })
  },

  forgedEvents: () => callDespite('forged-events', /events of another receipt/),
  withheldEvents: () => callDespite('withheld-events', /without its events/),
  forgedRefusal: () => callDespite('forged-refusal', /not in the tree/),
  otherReceipt: () => callDespite('other-receipt', /the receipt of another nonce/),
  forgedRival: () => callDespite('forged-rival', /does not belong to its receipt/),

  async forgedRows() {
    const honest = await open()
    await Promise.all([1, 2, 3].map((rank) => honest.call('wait', { place: { queue: own, rank } })))
    const key = { queue: own, rank: 1 }
    for (const lie of ['forged-value', 'hidden-value', 'other-value']) {
      await thrown((await through(lie)).row('waiting', key), ProofError)
      ledgers.at(-1)!.close()
    }
    for (const lie of ['forged-row', 'dropped-row', 'dropped-last-row', 'repeated-row', 'other-rows']) {
      await thrown((await through(lie)).page('waiting', { equal: [own] }), ProofError)
      ledgers.at(-1)!.close()
    }
    await thrown(open(`${RELAY}/other-genesis`), ProofError)
  },

  async forgedFeed() {
    const { cursor } = await (await open()).call('count', { counter: own })
    const stop = new AbortController()
    const lying = await through('forged-events')
    const events = lying.events({ from: cursor, signal: stop.signal, onRetry: (error) => stop.abort(error) })
    await thrown(events.next(), ProofError)
  },

  /** The relay hangs up whenever a node has accepted a call, or has sent events. */
  async hangUps() {
    const kinds = await through('hang-up')
    const { cursor } = await kinds.call('count', { counter: own })
    await Promise.all(range(4).map(() => kinds.call('count', { counter: own })))
    const events = await take(kinds.events({ from: cursor }), 5)
    assert.deepEqual(
      events.map(({ fields }) => fields),
      range(5).map((at) => ({ counter: own, total: BigInt(at + 1) })),
    )
    assert.equal(await kinds.row('counts', own), 5n)
  },

  /** Only the first node lies, in every way at once. */
  async oneLiar() {
    const [caller, reader] = [await through('one-liar'), await through('one-liar')]
    const { cursor, events } = await caller.call('count', { counter: own })
    assert.deepEqual(events[0]?.fields, { counter: own, total: 1n })
    assert.equal(await reader.row('counts', own), 1n)
    assert.deepEqual((await take(reader.events({ from: cursor }), 1))[0]?.fields, { counter: own, total: 1n })
  },

  /** The relay replays the proof of a checkpoint from before the second call, three times. */
  async staleRow() {
    const kinds = await through('stale-value')
    await kinds.call('count', { counter: own })
    assert.equal(await kinds.row('counts', own), 1n)
    await kinds.call('count', { counter: own })
    assert.equal(await kinds.row('counts', own), 2n)
  },
}

try {
  await CHECKS[process.argv[2]!]!()
} finally {
  for (const ledger of ledgers) ledger.close()
}
