/** Search another member's gateway through the staff server (p2pledger/portal/staff/member_searches.py). */

import { federatedGateway } from '../clinical/federation'
import { type Get } from '../clinical/gateway'
import { fail, unhex } from '../core/bytes'
import { bytes, number, text } from '../core/rows'
import { type Reader, converse } from './conversation'
import { signAccess } from './reading'

/** Return a function that runs FHIR searches on one patient's chart. Each is an access in that patient's log. */
export function memberGateway(reader: Reader, pid: string): Get {
  return federatedGateway(async ({ types, parameters, count, sort }, names, secret) => {
    const { persona, purpose, reason, confirmation = null } = reader
    const form = [persona.account, unhex(pid), purpose, reason, confirmation, types, parameters, count, sort, names]
    let answer
    for await (const { kind, fields, reply } of converse(reader, 'member-search', form)) {
      if (kind === 'sign') reply((await signAccess(reader, fields, secret)).transaction)
      if (kind === 'answer') answer = { status: number(fields[0]), body: bytes(fields[1]), base: text(fields[2]) }
    }
    return answer ?? fail('no answer to the search')
  })
}
