/** Ask for records to be deleted: on the chain for a vault's, and in a request to the privacy officer for a FHIR server's. */

import { fileRecordsOf } from '../../clinical/attachments'
import type { Entry } from '../../clinical/entries'
import { type Bytes, hex } from '../../core/bytes'
import { ERASED_MAX, askErasure } from '../../core/records'
import { deletionId, requestCorrection } from '../../core/rights'
import { keep } from '../../keep'
import { type Sender, disputed, sendTo } from './sending'
import { rightsWords } from './words'

/** A second attempt keeps its ids, in case some requests of the first have arrived. */
const ids = new WeakMap<Entry['record'], Bytes>()

export async function askForDeletion(sender: Sender, entries: readonly Entry[]): Promise<void> {
  for (const entry of entries.filter((one) => !one.record.stored)) {
    const request = {
      id: ids.get(entry.record) ?? deletionId(),
      record: disputed(entry),
      text: rightsWords.deletion.text,
    }
    ids.set(entry.record, request.id)
    await sendTo(sender, (vault, to) => requestCorrection(vault, to, request), rightsWords.correction.full)
  }
  const inVault = entries.filter((one) => one.record.stored)
  const withFiles = [...inVault.map((one) => one.record), ...(await Promise.all(inVault.map(fileRecordsOf))).flat()]
  const records = [...new Map(withFiles.map((one) => [one.key, one])).values()].flatMap((one) => one.stored ?? [])
  for (let at = 0; at < records.length; at += ERASED_MAX) {
    const { id, operation, letter } = askErasure(
      sender.persona.did,
      sender.hospital.box,
      records.slice(at, at + ERASED_MAX),
    )
    await keep(`letter/${hex(id)}`, letter)
    await sender.self.sign(operation)
  }
}
