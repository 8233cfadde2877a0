/** Where a patient's own records come from: a hospital's vault, its FHIR gateway, or a file from its desk. */

import { withoutMergeWarning } from '../clinical/duplicates'
import { type Answer, GatewaySource, type Get, readAnswer } from '../clinical/gateway'
import { SECTIONS, SELECTORS, type Section, sectionOf } from '../clinical/sections'
import { type Page, type Source, type SourceRecord, type Wanted, fromVault, recordKey } from '../clinical/source'
import { type Bytes, concat, fail, hex } from '../core/bytes'
import { pack } from '../core/codec'
import { said } from '../core/crypto'
import { Unavailable } from '../core/errors'
import { type Wallet, boxSecrets } from '../core/keyring'
import { boxOpener } from '../core/opening'
import { type CopiedBatch, type ListedRecord } from '../core/records'
import { type OwnChart, openChart } from './chart'
import { type Patient } from './patient.svelte'
import { type Priorities, fetchPriorities } from './priorities'

const SIGNED_FOR_MS = 600_000
const ANSWER_MS = 100_000
const THROTTLED_PAUSE_MS = 5_000
/** A page of scanned letters stops here, so that it arrives on a phone. */
const PAGE_BYTES = 8 * 2 ** 20
const ALERT_TYPES = ['Flag', 'Consent', 'Device', 'DeviceUseStatement', 'ServiceRequest', 'DocumentReference', 'Observation']

class VaultSource implements Source {
  private opened?: { chart: OwnChart; left: Map<Section, ListedRecord[]> }

  constructor(readonly name: string, private readonly open: () => Promise<OwnChart>, private readonly isWhole: boolean, private readonly prioritise: () => Promise<Priorities | null>) {}

  async *load(wanted: Wanted): AsyncGenerator<Page> {
    const { chart, left } = await this.contents()
    // Allergies, medicines and problems do not wait for the download of the rest.
    for (const stage of Map.groupBy(wanted, (one) => SELECTORS[one.section].isEssential).values()) {
      const pages = stage.map(({ section, count }) => ({ section, listed: firstOf(left.get(section) ?? [], count) }))
      const decrypt = await chart.fetch(pages.flatMap((one) => one.listed))
      for (const { section, listed } of pages) {
        const records = (await decrypt(listed)).map(fromVault)
        const rest = left.get(section)?.slice(listed.length) ?? []
        left.set(section, rest)
        yield { section, records, coverage: this.isWhole ? 'full' : 'limited', hasMore: rest.length > 0, hasGaps: chart.hasClosed || records.length < listed.length }
      }
    }
  }

  renew(wanted: Wanted): AsyncGenerator<Page> {
    this.opened = undefined
    return this.load(wanted)
  }

  async binary(id: string): Promise<SourceRecord | null> {
    const { chart } = await this.contents()
    const listed = chart.listed.filter((one) => one.type === 'Binary' && one.id === id)
    const [record] = listed.length === 1 ? await (await chart.fetch(listed))(listed) : []
    return record ? fromVault(record) : null
  }

  private async contents() {
    if (this.opened) return this.opened
    const chart = await this.open()
    const priorities = await this.prioritise()
    // A file that is filed with its document is opened from there, and is no entry of its own.
    const newestFirst = chart.listed.filter((one) => one.type !== 'Binary' || one.resourceClass === 'other').toSorted((a, b) => (a.date < b.date ? 1 : a.date > b.date ? -1 : 0))
    const left = Map.groupBy(newestFirst, (one) => sectionOf(one.resourceClass, one.type))
    for (const section of SECTIONS.filter((one) => SELECTORS[one].priority)) {
      const keys = priorities?.[section as 'alerts' | 'latest']
      // Without the vault's help, these are all the records among which they could be.
      const mayBe = (one: ListedRecord) => SELECTORS[section].classes.includes(one.resourceClass) && (section === 'latest' || ALERT_TYPES.includes(one.type))
      left.set(section, newestFirst.filter((one) => keys?.has(recordKey(one.batch, one.index)) ?? mayBe(one)))
    }
    return (this.opened = { chart, left })
  }
}

function firstOf(listed: readonly ListedRecord[], count: number): ListedRecord[] {
  let size = 0
  return listed.slice(0, count).filter((one, at) => (size += one.size) <= PAGE_BYTES || at === 0)
}

/** `onClosed` is called if some records are encrypted to a key that the wallet does not have. */
export function vaultSource(patient: Patient, wallet: Wallet, onClosed: () => void, file?: readonly CopiedBatch[]): Source {
  async function open() {
    const chart = await openChart(patient, wallet, file)
    if (chart.hasClosed) onClosed()
    return chart
  }
  // The records of a merged duplicate stay under its own id.
  const source = new VaultSource(patient.house.name, open, !patient.view.status?.merged.length, async () => (file ? null : fetchPriorities(patient)))
  // A file cannot be refreshed.
  return file ? { name: source.name, load: (wanted) => source.load(wanted), binary: (id) => source.binary(id) } : source
}

/** Send a signed request to a hospital's gateway, through that hospital's portal. */
export async function postToGateway(ledger: Patient['ledger'], hospital: Bytes, signed: Bytes, query = ''): Promise<Bytes> {
  const address = new URL(`./gateway${query}`, ledger.serverOf(hex(hospital)))
  const signal = AbortSignal.timeout(ANSWER_MS)
  async function post(): Promise<ArrayBuffer | null> {
    const response = await fetch(address, { method: 'POST', body: concat(signed), signal })
    if (response.status !== 429) return response.ok ? response.arrayBuffer() : null
    // A download with many files exceeds the portal's reads per minute, and would stop at the same file every time.
    await new Promise((done) => setTimeout(done, THROTTLED_PAUSE_MS))
    return post()
  }
  const answer = await post().catch(() => null)
  if (!answer) throw new Unavailable('the gateway does not answer')
  return new Uint8Array(answer)
}

/** The gateway encrypts each answer to the patient, so the portal server that relays it cannot read it. */
async function askGateway({ ledger, persona }: Patient, wallet: Wallet, target: string): Promise<Bytes> {
  const read = [persona.organisation, target, ledger.nowMs() + SIGNED_FOR_MS, null]
  const body = concat(pack([read, persona.account, await persona.sign(said('p2pl/portal-read/1', ledger.chain, pack(read)))]))
  const sealed = await postToGateway(ledger, persona.organisation, body)
  return boxOpener(boxSecrets(wallet, persona.organisation)[0]!)(sealed) ?? fail('an answer that does not open')
}

/** Return a function that searches the patient's own chart. `decode` reads the gateway's encoded answers. */
export function ownGateway(patient: Patient, wallet: Wallet, decode: (encoded: Bytes) => Answer): Get {
  const get: Get = async (target) => decode(await askGateway(patient, wallet, target))
  return withoutMergeWarning(get, () => Boolean(patient.view.status?.merged.length))
}

const gatewaySource = (patient: Patient, wallet: Wallet): Source =>
  new GatewaySource(patient.house.name, ownGateway(patient, wallet, readAnswer), null, () => 'full')

/**
 * Return a hospital's vault and gateway. Each asks the hospital's portal whether it exists only when it first loads, so
 * that a slow hospital shows as loading, and does not delay the others.
 */
export function whereOffered(ledger: Patient['ledger'], { name, organisation }: Patient['house'], sources: Record<'vault' | 'gateway', Source>): Source[] {
  return (['vault', 'gateway'] as const).map((kind) => ({
    name,
    binary: (id) => sources[kind].binary(id),
    async *renew(wanted) {
      if ((await ledger.recordSources(organisation))[kind]) yield* sources[kind].renew!(wanted, false)
    },
    async *load(wanted) {
      const offered = await ledger.recordSources(organisation)
      if (offered[kind]) yield* sources[kind].load(wanted)
      else yield* SECTIONS.map((section): Page => ({ section, records: [], coverage: 'full', hasMore: false }))
    },
  }))
}

export const onlineSources = (patient: Patient, wallet: Wallet, onClosed: () => void): Source[] =>
  whereOffered(patient.ledger, patient.house, { vault: vaultSource(patient, wallet, onClosed), gateway: gatewaySource(patient, wallet) })
