/** A patient's notes and her requests for corrections, at her hospital's vault (p2pledger/vault/rights_wire.py). */

import { type Bytes, demand, fail } from './bytes'
import { pack, unpack } from './codec'
import { list } from './decoding'
import { sealTo } from './sealing'
import { type VaultLine, askVault } from './vault'
import { decodeDone } from './wire/privacy'
import { type Correction, type DisputedRecord, decodeCorrection, decodeCorrectionsReply } from './wire/rights'

const TAGS = { note: 285, correction: 286, list: 287 }
const NAME_CHARACTERS_MAX = 300

/** A patient's id at a hospital, and the hospital's box key. */
export interface Recipient {
  pid: Bytes
  box: Bytes
}
/** `id` is random. Keep it for a second attempt, so that nothing is stored twice. */
export interface Note {
  id: Bytes
  text: string
  isSensitive: boolean
  language: string
}

const shortened = (text: string) => [...text].slice(0, NAME_CHARACTERS_MAX).join('')

export async function addNote(vault: VaultLine, { pid, box }: Recipient, note: Note): Promise<void> {
  const content = pack([TAGS.note, pid, note.id, note.text, note.isSensitive, note.language])
  await askVault(vault, TAGS.note, decodeDone, sealTo(box, content))
}

export async function requestCorrection(
  vault: VaultLine,
  { pid, box }: Recipient,
  { id, record, text }: { id: Bytes; record: DisputedRecord; text: string },
): Promise<void> {
  const { title, name, stored } = record
  const disputed = [shortened(title), shortened(name), stored && [stored.batchId, stored.index]]
  await askVault(vault, TAGS.correction, decodeDone, sealTo(box, pack([TAGS.correction, pid, id, disputed, text])))
}

/** Return all of the caller's requests, oldest first. `open` decrypts with her current box key. */
export async function fetchCorrections(vault: VaultLine, open: (sealed: Bytes) => Bytes | null): Promise<Correction[]> {
  const found: Correction[] = []
  for (;;) {
    const { sealed, total } = await askVault(vault, TAGS.list, decodeCorrectionsReply, found.length)
    const page = list(decodeCorrection)(unpack(open(sealed) ?? fail('an answer that does not open')))
    found.push(...page)
    if (found.length >= total) return found
    demand(page.length > 0, 'a list that ends too early')
  }
}

/** Return when an answer is due: after one month, by Article 12(3) of the GDPR. */
export function dueMsOf(askedMs: number): number {
  const due = new Date(askedMs)
  due.setMonth(due.getMonth() + 1)
  if (due.getDate() !== new Date(askedMs).getDate()) due.setDate(0) // That month is too short.
  return due.getTime()
}
