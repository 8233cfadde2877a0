/** Read a duplicate that a hospital has merged with the patient. It keeps its own id, and so is a source of its own. */

import type { OperationOutcome } from 'fhir/r4'
import { resourceOf } from './entries'
import { type Get, resourcesOf } from './gateway'
import type { Page, Source } from './source'

/** How a gateway's warning begins if it sends the records of only one of the merged identities. */
const MERGE_WARNING = 'This patient is merged with another Patient'

/** Leave out the duplicate's Patient, which may have the invented name and birth date of an unidentified arrival. */
export function ofDuplicate(source: Source): Source {
  async function* withoutPatient(pages: AsyncIterable<Page>): AsyncGenerator<Page> {
    for await (const page of pages) {
      if (page.section !== 'patient') yield page
      else yield { ...page, records: page.records.filter((one) => resourceOf(one)?.resourceType !== 'Patient') }
    }
  }
  return {
    name: source.name,
    isWatched: source.isWatched,
    mayRepeat: true,
    binary: (id) => source.binary(id),
    load: (wanted) => withoutPatient(source.load(wanted)),
    renew: source.renew && ((wanted, mayBreakGlass) => withoutPatient(source.renew!(wanted, mayBreakGlass))),
  }
}

/** Take out a gateway's warning about the other identities, if the caller reads them or says that they are missing. */
export function withoutMergeWarning(get: Get, isAccountedFor: () => boolean | Promise<boolean>): Get {
  return async (target) => {
    const answer = await get(target)
    for (const one of resourcesOf(answer.body) as OperationOutcome[]) {
      if (one.resourceType !== 'OperationOutcome') continue
      const others = one.issue.filter((issue) => !issue.details?.text?.startsWith(MERGE_WARNING))
      if (others.length < one.issue.length && (await isAccountedFor())) one.issue = others
    }
    return answer
  }
}
