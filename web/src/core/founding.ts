/** Who may sign for the ledger: its founders, and whom they handed over to (p2pledger/consensus/anchor.py, passage.py). */

import { type Bytes, compare, concat, demand, equal, hex, u64 } from './bytes'
import { ProofError } from './errors'
import { pack, unpack } from './codec'
import { isSigned, said, sha256, tagged } from './crypto'
import { type Row, bytes, number, row, text } from './rows'

const HEADERS_MAX = 8_192

/** `kind` is missing in what an earlier release has stored. */
export interface Member { organisation: Bytes; name: string; kind?: string; account: Bytes; box: Bytes }
export const isHospital = ({ kind = 'hospital' }: Member): boolean => kind === 'hospital'
type Seat = readonly [validator: Bytes, node: Bytes, organisation: Bytes]

/** Of one epoch; `after` is the last block of the epoch before. */
export interface Charter { seats: readonly Seat[]; hash: Bytes; after: { height: number; hash: Bytes } | null }

export interface Header {
  hash: Bytes
  /** The protocol version. */
  version: number
  chain: Bytes
  epoch: number
  height: number
  parent: Bytes
  timeMs: number
  validators: Bytes
  isEmpty: boolean
  executed: number
  effectsRoots: Row
  stateRoots: readonly Row[]
}

/** If the proof is good, passages tell who signed it. */
export class UnknownValidators extends ProofError {}

const readHeader = (fields: Row): Header => ({
  hash: tagged('p2pl/block/1', pack(fields)), version: number(fields[0]), chain: bytes(fields[1]), epoch: number(fields[2]), height: number(fields[3]),
  parent: bytes(fields[4]), timeMs: number(fields[5]), validators: bytes(fields[6]), isEmpty: row(fields[9]).length === 0,
  executed: number(fields[12]), effectsRoots: row(fields[13]), stateRoots: row(fields[14]).map(row),
})

function charterOf(listed: readonly Row[], after: Charter['after']): Charter {
  const seats = listed.map((seat): Seat => [bytes(seat[0]), bytes(seat[1]), bytes(seat[2])]).sort((a, b) => compare(a[0], b[0]))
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
    const [founded, signatures] = row(unpack(genesis)).map(row)
    demand(equal(tagged('p2pl/genesis/1', pack(row(founded))), chain), 'the genesis is of another chain')
    const cards = row(row(founded)[4]).map(row)
    this.founders = cards.map((card) => ({ organisation: bytes(card[0]), name: text(card[1]), kind: text(card[2]), account: bytes(card[3]), box: bytes(card[4]) }))
    if (!known) demand(this.founders.every((one, at) => isSigned(one.account, chain, bytes(row(signatures)[at]))), 'a founder has not signed the genesis')
    this.charters = known ? [...known] : [charterOf(cards.map((card) => [card[5]!, card[6]!, card[0]!]), null)]
  }

  get epoch(): number {
    return this.charters.length - 1
  }

  /** P18: learn the charter after the newest. */
  follow(passage: Row): void {
    const [fields, certificate, next] = [row(passage[0]), row(passage[1]), row(passage[2])]
    const last = this.headers([[fields], certificate])[0]!
    demand(last.epoch === this.epoch, 'a passage out of another epoch')
    demand(equal(bytes(fields[7]), tagged('p2pl/charter/1', pack(next))), 'the last block names another charter')
    demand(next[1] === last.epoch + 1 && next[2] === last.height + 1, 'a charter that does not follow')
    this.charters.push(charterOf(row(next[3]).map(row), { height: last.height, hash: last.hash }))
  }

  /** The headers of an anchor, now known to be final. */
  headers(anchor: Row): Header[] {
    const listed = row(anchor[0])
    demand(listed.length >= 1 && listed.length <= HEADERS_MAX, `a proof of ${listed.length} headers`)
    const headers = listed.map((one) => readHeader(row(one)))
    headers.forEach((header, at) => {
      const parent = headers[at - 1]
      demand(equal(header.chain, this.chain), 'a header of another chain')
      demand(!parent || (equal(header.parent, parent.hash) && header.height === parent.height + 1), 'a header that does not follow')
    })
    const last = headers.at(-1)!
    const charter = this.charters[last.epoch]
    if (!charter) throw new UnknownValidators(`epoch ${last.epoch} is not known here`)
    demand(equal(last.validators, charter.hash), 'a header names other validators than its epoch has')
    const end = this.charters[last.epoch + 1]?.after // validators who left may have lost their keys
    demand(!end || last.height < end.height || equal(last.hash, end.hash), 'a block after the end of its epoch')
    this.commits(row(anchor[1]), last, charter.seats)
    this.timeMs = Math.max(this.timeMs, last.timeMs)
    return headers
  }

  /** A commit certificate: a quorum of distinct validators signed exactly this block. */
  private commits(certificate: Row, last: Header, seats: readonly Seat[]): void {
    if (this.final.has(hex(last.hash))) return
    const [kind, epoch, view, height, block] = certificate
    demand(kind === 'commit' && epoch === last.epoch && height === last.height && equal(bytes(block), last.hash), 'a certificate of another block')
    const votes = row(certificate[5]).map(row)
    const quorum = Math.floor((seats.length + Math.floor((seats.length - 1) / 3) + 2) / 2)
    demand(votes.length === quorum, `${votes.length} votes, a quorum has ${quorum}`)
    let before = -1
    for (const vote of votes) {
      const seat = number(vote[0])
      demand(seat > before && seat < seats.length, 'votes of the wrong seats')
      before = seat
      const [author] = seats[seat]!
      const content = concat(u64(last.epoch), pack([view!, last.height, last.hash, author]))
      demand(isSigned(author, said('p2pl/commit/1', this.chain, content), bytes(vote[1])), `the vote of seat ${seat} is not signed`)
    }
    this.final.add(hex(last.hash))
  }
}
