/** A practitioner's source for the records on one hospital's FHIR server, behind our own gateway or another member's. */

import { withoutMergeWarning } from '../clinical/duplicates'
import { THE_PATIENT } from '../clinical/federation'
import { GatewaySource, type Get, staffCoverage } from '../clinical/gateway'
import { withFewSearches } from '../clinical/gateway-opening'
import { type Source } from '../clinical/source'
import { type Reader } from './conversation'
import { memberGateway } from './member-gateway'
import { type Member, type Place, isClosed } from './places'
import { RelayedRecords } from './relayed-records'
import { Declined } from './server'
import { ownGateway } from './sources'
import { told } from './words'

/** Like the vault, report a chart that is closed altogether as one refusal, and not as a refusal for each section. */
function withOneRefusal(get: Get, place: Place): Get {
  let refusal: Declined | undefined
  return async (target) => {
    if (refusal && !target.startsWith('Patient')) throw refusal
    const answer = await get(target)
    const isRefused = answer.status === 403 && isClosed(place)
    refusal = isRefused ? new Declined(403, told.charts.refused(told.terms.denials.E_NO_CONSENT)) : undefined
    if (refusal) throw refusal
    return answer
  }
}

export function gatewaySource(reader: Reader, name: string, place: Place, members: readonly Member[]): Source {
  const isOwn = place.gateway === 'own'
  const relayed = new RelayedRecords(members.filter((one) => place.merged.includes(one.id)))
  const asked = isOwn ? relayed.watch(ownGateway(reader)) : memberGateway(reader, place.pid!)
  const hasDuplicates = () => place.duplicates.length > 0
  const get = withOneRefusal(withoutMergeWarning(asked, hasDuplicates), place)
  const patient = isOwn ? place.fhirId! : THE_PATIENT
  const whole = new GatewaySource(name, get, patient, staffCoverage(place.coverage))
  // Another member grants no leases, so there too each search is a line in the patient's log.
  const isEmergency = reader.purpose === 'BTG'
  const source = isOwn && !isEmergency ? whole : withFewSearches(whole, get, patient)
  return {
    name,
    isWatched: false,
    binary: (id) => source.binary(id),
    load: (wanted) => relayed.attribute(source.load(wanted)),
    renew: (wanted) => relayed.attribute(source.renew(wanted)),
  }
}
