/** Reading a vault as a carer. Each request is an access on the chain, and so a line in the patient's log. */

import { SELECTORS, type Section } from '../../clinical/sections'
import { type Page, type Source, type SourceRecord, type Wanted, fromVault, recordKey } from '../../clinical/source'
import { type Bytes, demand, equal, random } from '../../core/bytes'
import { type Value, pack, unpack } from '../../core/codec'
import { said, x25519 } from '../../core/crypto'
import { sourceOf } from '../../core/decoding'
import { Code, Refused } from '../../core/errors'
import { type Row, row } from '../../core/rows'
import { type VaultLine, askVault } from '../../core/vault'
import { type DraftedAccess, decodeProxyReadReply, decodeRecordsReply } from '../../core/wire/carers'
import { encodeDraftProxyRead, encodeFetchRecords, encodeRecordWindow } from '../../core/wire/requests'
import { type RecordRef, decodeRecordRef } from '../../core/wire/vault'
import type { Access } from '../../staff/reading'
import { openRecords } from '../../staff/shares'
import type { Collector } from '../rights/gateway-records'
import { type Appointment, personaFor } from './appointments'

const PURPOSES = ['FAMRQT', 'PWATRNY']
/** The place of `reader_eph_x25519` in an AccessRequest, which `pop` follows. */
const KEY_AND_PROOF_AT = 12
/** The vault's limits on the records of one fetch and of one window. */
const [FETCHED_MAX, WINDOW_MAX] = [256, 1024]
/** The pauses between tries, because the vault's node may be a block behind the one that has decided. */
const PAUSES_MS = [200, 400, 800, 1600]

const CLASSES = [...new Set(Object.values(SELECTORS).flatMap((one) => one.classes))]

/** Runs one request at a time, because the hospitals of one chart can share the carer's key and its nonces. */
export type InTurn = <T>(work: () => Promise<T>) => Promise<T>

export function takingTurns(): InTurn {
  let turn: Promise<unknown> = Promise.resolve()
  return (work) => (turn = turn.then(work, work))
}

const keyOf = ({ batchId, index }: RecordRef) => recordKey(batchId, index)

/** Sign and send a request that the hospital has drafted, unless it is about somebody else. */
export async function submitAccess({ self, pid }: Appointment, request: DraftedAccess['request'], key: Bytes) {
  demand(equal(request.pid, pid) && PURPOSES.includes(request.purpose), 'another request')
  const possession = pack([key, request.accessId, request.scopeCommit])
  const proof = await self.persona.sign(said('p2pl/access-pop/1', self.ledger.chain, possession))
  await self.ledger.submit(self.persona, sourceOf(request).toSpliced(KEY_AND_PROOF_AT, 2, key, proof))
}

async function requestAccess(appointment: Appointment, drafted: DraftedAccess): Promise<Access> {
  const [{ pid, hospital }, id, secret] = [appointment, drafted.request.accessId, random(32)]
  const key = x25519.getPublicKey(secret)
  await submitAccess(appointment, drafted.request, key)
  const about = { id, pid, custodian: hospital.organisation, salt: drafted.salt, scope: drafted.scope.map(sourceOf) }
  return { ...about, secret, key, denial: null, sealed: [] }
}

async function fetchSome(vault: VaultLine, access: Access, wanted: Row, tried = 0): Promise<Row[]> {
  try {
    const request = encodeFetchRecords({ accessId: access.id, salt: access.salt, scope: access.scope, wanted })
    return (await askVault(vault, request, decodeRecordsReply)).records.map((one) => row(unpack(one)))
  } catch (error) {
    if (!(error instanceof Refused && error.code === Code.notFound && tried < PAUSES_MS.length)) throw error
    await new Promise((done) => setTimeout(done, PAUSES_MS[tried]))
    return fetchSome(vault, access, wanted, tried + 1)
  }
}

async function fetchSealed(vault: VaultLine, access: Access): Promise<Row[]> {
  const sealed: Row[] = []
  while (sealed.length < access.scope.length) {
    const some = await fetchSome(vault, access, access.scope.slice(sealed.length, sealed.length + FETCHED_MAX))
    demand(some.length > 0, 'an answer without records')
    sealed.push(...some)
  }
  return sealed
}

/** Request the records in these windows, and return each window with a function that opens its records. */
async function requestWindows(appointment: Appointment, windows: readonly Value[]) {
  const { ledger, persona } = appointment.self
  const atVault = <T>(work: (vault: VaultLine) => Promise<T>) => ledger.atVault(personaFor(appointment), work)
  const reply = await atVault((vault) =>
    askVault(vault, encodeDraftProxyRead({ pid: appointment.pid, windows }), decodeProxyReadReply),
  )
  demand(reply.windows.length === windows.length, 'other windows than were asked for')
  // A vault never reports full coverage of a chart that has a duplicate.
  if (reply.windows.every(([, , coverage]) => coverage !== 'full')) await appointment.checkDuplicates?.()
  const accesses: Access[] = []
  for (const draft of reply.accesses) {
    const access = await requestAccess(appointment, draft)
    accesses.push({ ...access, sealed: await atVault((vault) => fetchSealed(vault, access)) })
  }

  const origins = new Map(
    reply.origins.map(({ ref, server, name, links }) => [keyOf(ref), { server, name, links: new Map(links) }]),
  )

  async function open(refs: RecordRef[]): Promise<SourceRecord[]> {
    const [keys, records] = [new Set(refs.map(keyOf)), [] as SourceRecord[]]
    for (const access of accesses) {
      const sealed = access.sealed.filter(([ref]) => keys.has(keyOf(decodeRecordRef(ref))))
      for await (const record of openRecords(ledger, persona, { ...access, sealed })) {
        records.push(fromVault({ ...record, origin: origins.get(recordKey(record.batch, record.index)) }))
      }
    }
    return records
  }
  return reply.windows.map(([refs, hasMore, coverage]) => ({
    count: refs.length,
    hasMore,
    coverage,
    open: () => open(refs),
  }))
}

/** Read every record in the vault that the carer may see. A window has the files of documents only if it names them. */
export async function collectAsCarer(appointment: Appointment, inTurn: InTurn, collector: Collector): Promise<void> {
  const seen = new Set<string>()
  for (const selector of [
    { classes: CLASSES, types: [] },
    { classes: ['document'], types: ['Binary'] },
  ])
    for (let [skip, hasMore] = [0, true]; hasMore; skip += WINDOW_MAX) {
      const window = encodeRecordWindow({ ...selector, skip, count: WINDOW_MAX })
      const page = (await inTurn(() => requestWindows(appointment, [window])))[0]!
      const records = await page.open()
      collector.add(records.filter(({ key }) => !seen.has(key) && seen.add(key))) // A new record shifts the pages.
      if (records.length < page.count || (page.coverage !== 'full' && !appointment.isLimited))
        collector.lacks('partial')
      demand(!page.hasMore || page.count === WINDOW_MAX, 'a page that ends too early')
      hasMore = page.hasMore
    }
}

export function carerSource(appointment: Appointment, inTurn: InTurn): Source {
  const loaded = new Map<Section, number>()
  const request = (windows: readonly Value[]) => inTurn(() => requestWindows(appointment, windows))

  async function* read(wanted: Wanted, skipped: (section: Section) => number): AsyncGenerator<Page> {
    const asked = wanted.map(({ section, count }) => {
      const { classes, types = [], priority } = SELECTORS[section]
      return encodeRecordWindow({
        classes: priority ? [priority] : classes,
        types,
        skip: skipped(section),
        count: Math.min(count, WINDOW_MAX),
      })
    })
    const windows = await request(asked)
    for (const [at, { section }] of wanted.entries()) {
      const { count, hasMore, coverage, open } = windows[at]!
      const records = await open()
      loaded.set(section, skipped(section) + count)
      yield { section, records, coverage, hasMore, hasGaps: records.length < count }
    }
  }

  return {
    name: appointment.hospital.name,
    load: (wanted) => read(wanted, (section) => loaded.get(section) ?? 0),
    renew: (wanted) =>
      read(
        wanted.filter((one) => one.count > 0),
        () => 0,
      ),
    async binary(id) {
      const selector = { classes: ['other', 'document'], types: ['Binary'], resourceId: id }
      const [found] = await request([encodeRecordWindow({ ...selector, skip: 0, count: 1 })])
      return found!.hasMore ? null : ((await found!.open())[0] ?? null)
    },
  }
}
