/** Who may sign for the ledger: its founders, and whom they handed over to (p2pledger/consensus/anchor.py, passage.py). */

import { type Bytes, compare, concat, demand, equal, hex, u64 } from './bytes'
import { ProofError } from './errors'
import { pack, unpack } from './codec'
import { isSigned, said, sha256, tagged } from './crypto'
import { sourceOf } from './decoding'
import { bytes } from './rows'
import { type Anchor, type Certificate, type EpochChangeProof, type Header as BlockHeader, type PassagesReply, type Validator, decodeSignedGenesis } from './wire/chain'

const HEADERS_MAX = 8_192

/** `kind` is missing in what an earlier release has stored. */
export interface Member { organisation: Bytes; name: string; kind?: string; account: Bytes; box: Bytes }
export const isHospital = ({ kind = 'hospital' }: Member): boolean => kind === 'hospital'
type Seat = readonly [validator: Bytes, node: Bytes, organisation: Bytes]

/** Of one epoch; `after` is the last block of the epoch before. */
export interface Charter { seats: readonly Seat[]; hash: Bytes; after: { height: number; hash: Bytes } | null }

export interface Header extends BlockHeader { hash: Bytes }

/** If the proof is good, passages tell who signed it. */
export class UnknownValidators extends ProofError {}

const withHash = (header: BlockHeader): Header => ({ ...header, hash: tagged('p2pl/block/1', pack(sourceOf(header))) })

function charterOf(listed: readonly Validator[], after: Charter['after']): Charter {
  const seats = listed.map(({ id, node, organisation }): Seat => [id, node, organisation]).sort((a, b) => compare(a[0], b[0]))
  return { seats, hash: sha256(pack(seats)), after }
}

export class Founding {
  readonly founders: readonly Member[]
  readonly charters: Charter[]
  /** Of the newest block that was proven. */
  timeMs = 0
  private readonly final = new Set<string>()

  /** `known`: the charters that this device has checked before, the genesis among them. */
  constructor(genesis: Bytes, readonly chain: Bytes, known?: readonly Charter[]) {
    const { genesis: founded, signatures } = decodeSignedGenesis(unpack(genesis))
    demand(equal(tagged('p2pl/genesis/1', pack(sourceOf(founded))), chain), 'the genesis is of another chain')
    this.founders = founded.cards.map(({ organisation, name, kind, account, box }) => ({ organisation, name, kind, account, box }))
    if (!known) demand(this.founders.every((one, at) => isSigned(one.account, chain, bytes(signatures[at]))), 'a founder has not signed the genesis')
    this.charters = known ? [...known] : [charterOf(founded.cards.map((card) => ({ ...card, id: card.validator })), null)]
  }

  get epoch(): number {
    return this.charters.length - 1
  }

  /** P18: learn the charter after the newest. */
  follow(passage: EpochChangeProof): void {
    const next = passage.charter
    const last = this.headers({ headers: [passage.last], certificate: passage.certificate })[0]!
    demand(last.epoch === this.epoch, 'a passage out of another epoch')
    demand(equal(bytes(last.nextValidatorsHash), tagged('p2pl/charter/1', pack(sourceOf(next)))), 'the last block names another charter')
    demand(next.epoch === last.epoch + 1 && next.first === last.height + 1, 'a charter that does not follow')
    this.charters.push(charterOf(next.validators, { height: last.height, hash: last.hash }))
  }

  /** What the check returns. If it meets validators that are not known, `passagesFrom` is asked who they are first. */
  async believed<T>(check: () => T, passagesFrom: (epoch: number) => Promise<PassagesReply>, learned?: () => unknown): Promise<T> {
    for (;;) {
      try {
        return check()
      } catch (error) {
        if (!(error instanceof UnknownValidators)) throw error
        const { epoch } = this
        const { passages } = await passagesFrom(epoch)
        for (const passage of passages.slice(this.epoch - epoch)) this.follow(passage)
        if (this.epoch === epoch) throw error
        await learned?.()
      }
    }
  }

  /** The headers of an anchor, now known to be final. */
  headers({ headers: listed, certificate }: Anchor): Header[] {
    demand(listed.length >= 1 && listed.length <= HEADERS_MAX, `a proof of ${listed.length} headers`)
    const headers = listed.map(withHash)
    headers.forEach((header, at) => {
      const parent = headers[at - 1]
      demand(equal(header.chain, this.chain), 'a header of another chain')
      demand(!parent || (equal(header.parent, parent.hash) && header.height === parent.height + 1), 'a header that does not follow')
    })
    const last = headers.at(-1)!
    const charter = this.charters[last.epoch]
    if (!charter) throw new UnknownValidators(`epoch ${last.epoch} is not known here`)
    demand(equal(last.validatorsHash, charter.hash), 'a header names other validators than its epoch has')
    const end = this.charters[last.epoch + 1]?.after // validators who left may have lost their keys
    demand(!end || last.height < end.height || equal(last.hash, end.hash), 'a block after the end of its epoch')
    this.commits(certificate, last, charter.seats)
    this.timeMs = Math.max(this.timeMs, last.timeMs)
    return headers
  }

  /** A commit certificate: a quorum of distinct validators signed exactly this block. */
  private commits(certificate: Certificate, last: Header, seats: readonly Seat[]): void {
    if (this.final.has(hex(last.hash))) return
    const { kind, epoch, view, height, blockHash, votes } = certificate
    demand(kind === 'commit' && epoch === last.epoch && height === last.height && equal(blockHash, last.hash), 'a certificate of another block')
    const quorum = Math.floor((seats.length + Math.floor((seats.length - 1) / 3) + 2) / 2)
    demand(votes.length === quorum, `${votes.length} votes, a quorum has ${quorum}`)
    let before = -1
    for (const { seat, signature } of votes) {
      demand(seat > before && seat < seats.length, 'votes of the wrong seats')
      before = seat
      const [author] = seats[seat]!
      const content = concat(u64(last.epoch), pack([view, last.height, last.hash, author]))
      demand(isSigned(author, said('p2pl/commit/1', this.chain, content), signature), `the vote of seat ${seat} is not signed`)
    }
    if (this.final.size >= HEADERS_MAX) this.final.clear() // A program may follow events for months.
    this.final.add(hex(last.hash))
  }
}
