/** What a patient asks its custodian's vault (p2pledger/vault/patient_wire.py, office_wire.py). No answer is proven yet. */

import { type Bytes, demand, equal, hex, joined } from './bytes'
import { type Value, unpack } from './codec'
import { TooMuch } from './errors'
import { type CopiedBatch } from './records'
import { type Row, bytes, number, row, text } from './rows'

/** The kinds of a question and of its answer. */
const KINDS = { keepCard: [8, 23], slips: [24, 42], own: [80, 80], details: [101, 100] } as const
/** As of a copy in a file: a phone holds the records sealed and open. */
const COPY_BYTES_MAX = 128 * 2 ** 20
/** A reply has 2 MiB, so a server that trickles is given up. */
const REPLIES_MAX = 80

export interface VaultLine { askVault(kinds: readonly [number, number], ...fields: Value[]): Promise<Row> }
interface Piece { batch: Bytes; number: number; parts: Bytes[] }

export const handCard = (vault: VaultLine, card: string) => vault.askVault(KINDS.keepCard, card)

export async function fetchSlips(vault: VaultLine, pid: Bytes): Promise<string[]> {
  const [slips] = await vault.askVault(KINDS.slips, pid)
  return row(slips).map(text)
}

/** What one request showed or stored, as the custodian says (p2pledger/vault/details_wire.py). */
export interface Detail { timeMs: number; isWrite: boolean; isCertain: boolean; organisation: Bytes; application: string; records: string[] }

/** All of a patient's details, in the order in which the custodian has stored them. Throws TooMuch. */
export async function fetchDetailRows(vault: VaultLine, pid: Bytes): Promise<Row[]> {
  let rows: Row[] = []
  for (let asked = 0; asked < REPLIES_MAX; asked++) {
    const [page, total] = await vault.askVault(KINDS.details, pid, rows.length)
    rows = rows.concat(row(page).map(row))
    if (rows.length >= number(total)) return rows
  }
  throw new TooMuch('more details than a browser holds')
}

/** The newest first, without writes that were refused. Throws TooMuch. */
export async function fetchDetails(vault: VaultLine, pid: Bytes): Promise<Detail[]> {
  const byId = new Map((await fetchDetailRows(vault, pid)).map((one) => [hex(bytes(one[0])), one]))
  return [...byId.values()].filter((one) => one[4] !== 'refused').map(detailOf).sort((a, b) => b.timeMs - a.timeMs)
}

const detailOf = (one: Row): Detail => ({
  timeMs: number(one[2]), isWrite: ['create', 'update'].includes(text(one[3])), isCertain: one[4] === 'done',
  organisation: bytes(row(one[5])[0]), application: text(row(one[5])[4]), records: row(one[11]).map(text),
})

/** The sealed records of the patient who asks. Throws TooMuch. */
export async function fetchCopy(vault: VaultLine): Promise<CopiedBatch[]> {
  const pieces: Piece[] = []
  let start: Value = null
  let room = COPY_BYTES_MAX
  for (let asked = 0; asked < REPLIES_MAX && room >= 0; asked++) {
    const [parts, rest] = await vault.askVault(KINDS.own, start)
    for (const [mark, data] of row(parts).map(row)) {
      room -= bytes(data).length
      append(pieces, row(mark), bytes(data))
    }
    if (rest === null && room >= 0) return batchesOf(pieces)
    start = rest ?? null
  }
  throw new TooMuch('more records than a browser holds')
}

function append(pieces: Piece[], [batch, piece]: Row, data: Bytes): void {
  const last = pieces.at(-1)
  if (last && equal(last.batch, bytes(batch)) && last.number === piece) last.parts.push(data)
  else pieces.push({ batch: bytes(batch), number: number(piece), parts: [data] })
}

function batchesOf(pieces: readonly Piece[]): CopiedBatch[] {
  const batches: CopiedBatch[] = []
  for (const piece of pieces) {
    const data = joined(piece.parts)
    const last = batches.at(-1)
    if (piece.number === 0) {
      demand(!batches.some((one) => equal(one.id, piece.batch)), 'a batch twice')
      batches.push({ id: piece.batch, manifest: data, records: [] })
    } else {
      demand(last !== undefined && equal(last.id, piece.batch), 'a record without its manifest')
      last.records.push(row(unpack(data)))
    }
  }
  return batches
}
