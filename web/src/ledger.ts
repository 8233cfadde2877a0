/**
 * Questions to the ledger. Where one node fails or lies, the next is asked.
 *
 * They go through the server of the signer's own organisation, so that no other house links a patient's ids; through
 * whoever serves the page where that server is not known; and through another member's once the person chooses one.
 */

import { type Bytes, demand, equal, fail, hex, random, unhex } from './core/bytes'
import { type Value } from './core/codec'
import { Code, ProofError, Refused, Unavailable, unless } from './core/errors'
import { Founding, type Member } from './core/founding'
import { type Persona, type Signer, signerOf } from './core/keyring'
import { transaction } from './core/operations'
import { type Row, maybe, row } from './core/rows'
import { Session } from './core/session'
import { type Kind, Values, keyOf } from './core/values'
import { checkReceipt } from './core/verify'
import { decodeAccountReply, decodeOrganisationsReply, decodePassagesReply, decodeReceiptReply, decodeValuesReply } from './core/wire/chain'
import { decodeOrganisation } from './core/wire/state'
import { type Kept, keep, kept } from './keep'

const TRANSACTION_MS = 600_000
export const KEYS_MAX = 64
const CHECKPOINT_TRIES = 30

/** Null where nobody answers. */
export const served = <T>(path: string): Promise<T | null> =>
  fetch(path, { signal: AbortSignal.timeout(15_000) }).then((answer) => (answer.ok ? answer.json() : null)).catch(() => null)

type Asker = Signer & { organisation?: Bytes }

const vaultTurns = new Map<string, Promise<null>>()

/**
 * For each of the person's organisations, the member through whose server it is asked, until the page is closed. A
 * choice holds for one organisation only, or the chosen server would see all of a patient's ids.
 */
const routes = new Map<string | undefined, { member: string | undefined; giveUp: AbortController }>()

function routeOf(organisation: Bytes | undefined) {
  const own = organisation && hex(organisation)
  if (!routes.has(own)) routes.set(own, { member: own, giveUp: new AbortController() })
  return routes.get(own)!
}

export class Ledger {
  private constructor(readonly founding: Founding, private readonly places: Kept['ledger']) {}

  /** The ledger that this browser met first: whoever serves the page cannot put another in its place. */
  static async open(): Promise<Ledger> {
    const [told, known, charters] = await Promise.all([served<Kept['ledger']>('./ledger.json'), kept('ledger'), kept('charters')])
    const places = told ?? known
    if (!places) throw new Unavailable('nobody serves the ledger')
    demand(!known || known.chain === places.chain, 'another ledger than the one that this device knows')
    const founding = new Founding(unhex(places.genesis), unhex(places.chain), charters)
    await keep('ledger', places)
    if (!charters) await keep('charters', founding.charters)
    return new Ledger(founding, places)
  }

  get chain(): Bytes {
    return this.founding.chain
  }

  /** Never by a node's mere word: a liar could make what we sign last longer. */
  nowMs(): number {
    return Math.max(this.founding.timeMs, Date.now())
  }

  /** Return the member through whose server an organisation is asked. */
  through(organisation: Bytes | undefined): string | undefined {
    return routeOf(organisation).member
  }

  /** Send one organisation's questions, and anonymous ones, through this member. Those that are waiting are given up. */
  askThrough(member: string, organisation: Bytes | undefined): void {
    for (const route of [routeOf(organisation), routeOf(undefined)]) {
      route.giveUp.abort()
      Object.assign(route, { member, giveUp: new AbortController() })
    }
  }

  hasServer(organisation: Bytes): boolean {
    return this.places.servers?.[hex(organisation)] !== undefined
  }

  membersWithServer(): Bytes[] {
    return Object.keys(this.places.servers ?? {}).map(unhex)
  }

  /** Of another server only trying tells. */
  hasVault(organisation: Bytes): boolean {
    const node = this.nodeOf(hex(organisation))
    return node !== undefined && (this.serverOf(hex(organisation)) !== location.href || (this.places.vaults ?? []).includes(node))
  }

  /** Return whether the server of this page relays to the organisation's FHIR gateway. */
  hasGateway(organisation: Bytes): boolean {
    return this.places.gateways?.includes(hex(organisation)) ?? false
  }

  /** Ask an organisation's portal server from where it serves records. Throws Unavailable. */
  async recordSources(organisation: Bytes): Promise<{ vault: boolean; gateway: boolean }> {
    const member = hex(organisation)
    const server = this.serverOf(member)
    const places = server === location.href ? this.places : await served<Kept['ledger']>(new URL('./ledger.json', server).href)
    if (places) return { vault: places.vaults?.includes(this.nodeOf(member)!) ?? false, gateway: places.gateways?.includes(member) ?? false }
    // A portal of release 0.2.0 has no gateway, and lets other members' pages read only the names of staff.
    const isOld = await fetch(new URL('./names/nobody', server), { signal: AbortSignal.timeout(15_000) }).then((answer) => answer.ok, () => false)
    if (!isOld) throw new Unavailable('the portal does not answer')
    return { vault: true, gateway: false }
  }

  /** Where questions of somebody at this organisation go. */
  serverFor(organisation: Bytes | undefined): string {
    return this.serverOf(this.through(organisation))
  }

  /** Return the member's own portal server, or else the one that serves this page. */
  serverOf(member: string | undefined): string {
    const origin = member && this.places.servers?.[member]
    return origin && origin !== location.origin ? origin : location.href
  }

  private nodeOf(member: string | undefined): string | undefined {
    const seat = this.founding.charters.at(-1)!.seats.find((one) => hex(one[2]) === member)
    return seat && hex(seat[1])
  }

  /** The node of the server's organisation first, so that no other sees the question without need. */
  private nodesFor({ organisation }: Asker): string[] {
    const first = this.nodeOf(this.through(organisation))
    const seated = this.founding.charters.at(-1)!.seats.map((one) => hex(one[1]))
    const nodes = this.serverFor(organisation) === location.href ? this.places.nodes : seated
    return [...new Set([...nodes.filter((one) => one === first), ...nodes])]
  }

  /** At the vault of the persona's organisation, which only its own server reaches. */
  async atVault<T>(persona: Persona, work: (session: Session) => Promise<T>): Promise<T> {
    if (!this.hasVault(persona.organisation)) throw new Unavailable('no server reaches the vault')
    const member = hex(persona.organisation)
    const address = new URL(`./vault/${this.nodeOf(member)}`, this.serverOf(member))
    // A server allows each visitor few vault connections, so a page's requests to one vault take turns.
    const result = Promise.resolve(vaultTurns.get(member)).then(() => this.inSession(address, persona, work))
    vaultTurns.set(member, result.then(() => null, () => null))
    return result
  }

  async ask<T>(signer: Asker, work: (session: Session) => Promise<T>): Promise<T> {
    const failures: unknown[] = []
    for (const node of this.nodesFor(signer)) {
      try {
        return await this.askOne(node, signer, work)
      } catch (error) {
        if (!(error instanceof ProofError || error instanceof Unavailable)) throw error
        failures.push(error)
      }
    }
    throw failures.find((one) => one instanceof ProofError) ?? new Unavailable('no node answers')
  }

  /** Of every node in turn; what went wrong. */
  async askEach(signer: Asker, work: (session: Session) => Promise<void>): Promise<unknown[]> {
    const failures: unknown[] = []
    for (const node of this.nodesFor(signer)) await this.askOne(node, signer, work).catch((error) => failures.push(error))
    return failures
  }

  private askOne<T>(node: string, signer: Asker, work: (session: Session) => Promise<T>): Promise<T> {
    return this.inSession(new URL(`./ledger/${node}`, this.serverFor(signer.organisation)), signer, work)
  }

  /** The address ends with the key that must answer there. */
  private async inSession<T>(address: URL, signer: Asker, work: (session: Session) => Promise<T>): Promise<T> {
    const node = unhex(address.pathname.split('/').at(-1)!)
    const session = await Session.open(address.href.replace('http', 'ws'), node, this.chain, signer, routeOf(signer.organisation).giveUp.signal)
    return work(session).finally(() => session.close())
  }

  /** What the check returns. If it meets validators that are not known, the node is asked who they are first. */
  private believed<T>(session: Session, check: () => T): Promise<T> {
    return this.founding.believed(check, (epoch) => session.ask('passages', decodePassagesReply, epoch), () => keep('charters', this.founding.charters))
  }

  async proven(session: Session, question: 'affairs' | 'values' | 'duties', ...fields: Value[]): Promise<Values> {
    const reply = await session.ask(question, decodeValuesReply, ...fields)
    return this.believed(session, () => measured(() => new Values(this.founding, reply)))
  }

  /** What has just happened is proven by the next checkpoint. */
  async provenWhen(isThere: (values: Values) => boolean, ask: () => Promise<Values>): Promise<Values> {
    for (let tried = 1; tried <= CHECKPOINT_TRIES; tried++) {
      const values = await ask()
      if (isThere(values)) return values
      await new Promise((done) => setTimeout(done, 50 * tried))
    }
    throw new Unavailable('no checkpoint has it yet')
  }

  /** The proven values of these ids; those that are absent are left out. */
  async rows(session: Session, kind: Kind, ids: readonly Bytes[]): Promise<Row[]> {
    const wanted = [...new Set(ids.map(hex))].map(unhex)
    const found: Row[] = []
    for (let at = 0; at < wanted.length; at += KEYS_MAX) {
      const some = wanted.slice(at, at + KEYS_MAX)
      const values = await this.proven(session, 'values', some.map((id) => keyOf(kind, id)))
      found.push(...some.map((id) => maybe(row, values.get(kind, id))).filter((one) => one !== null))
    }
    return found
  }

  /** The organisations that the node lists and those `named`, each with its proven name and keys. */
  async members(session: Session, named: readonly Bytes[] = []): Promise<Member[]> {
    const listed = (await session.ask('organisations', decodeOrganisationsReply)).organisations.map(([id]) => id)
    const found = await this.rows(session, 'organisation', [...listed, ...named])
    return found
      .map(decodeOrganisation)
      .map(({ id, name, kind, account, box }) => ({ organisation: id, name, kind, account, box }))
      .sort((a, b) => a.name.localeCompare(b.name))
  }

  /** For somebody without a key. A new ledger has no checkpoint to prove them by, but its genesis does. */
  houses(): Promise<readonly Member[]> {
    return this.ask(signerOf(random(32)), (session) => this.members(session)).catch((error) => {
      if (error instanceof Unavailable && this.founding.epoch === 0) return this.founding.founders
      throw error
    })
  }

  /** Sign an operation, once, and wait until it is final; its height. Throws Refused. */
  submit(persona: Asker, operation: Value, cosigners: readonly Signer[] = []): Promise<number> {
    return this.submitAll(persona, [operation], cosigners)
  }

  /** As `submit`, for operations that take effect together or not at all. */
  async submitAll(persona: Asker, operations: readonly Value[], cosigners: readonly Signer[] = []): Promise<number> {
    const nonce = await this.ask(persona, async (session) => (await session.ask('account', decodeAccountReply)).nextNonce)
    const { id, data } = await transaction(this.chain, persona, nonce, this.nowMs() + TRANSACTION_MS, operations, cosigners)
    return this.ask(persona, async (session) => {
      await session.call('submit', data).catch(unless(Code.nonce)) // the node before may have taken it
      const { evidence } = await session.ask('receipt', decodeReceiptReply, persona.account, nonce, true, 30_000)
      const receipt = await this.believed(session, () => checkReceipt(this.founding, evidence ?? fail('a receipt without its proof')))
      demand(equal(receipt.transaction, id), 'the receipt of something else')
      if (receipt.code !== 0) throw new Refused(receipt.code)
      return receipt.height
    })
  }
}

/** A check, with its time in the browser's own profile. */
export function measured<T>(check: () => T): T {
  const start = performance.now()
  const checked = check()
  performance.measure('proof', { start })
  return checked
}
