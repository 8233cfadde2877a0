/** A carer's way into the chart that `OpenChart.svelte` shows. She signs an access on the chain for each request. */

import { SvelteSet } from 'svelte/reactivity'
import { type Bytes, equal } from '../../core/bytes'
import { isHospital } from '../../core/founding'
import type { Wallet } from '../../core/keyring'
import { askVault } from '../../core/vault'
import { decodeDuplicatesReply } from '../../core/wire/carers'
import { encodeListDuplicatesAsProxy } from '../../core/wire/requests'
import type { ChartAccess, Reading } from '../chart-access'
import { consentWords } from '../consent-words'
import { parseExact } from '../rights/exact-json'
import { collectWith } from '../rights/gateway-records'
import { rightsWords } from '../rights/words'
import { whereOffered } from '../sources'
import { type Appointment, personaFor } from './appointments'
import { carerGateway, carerGatewaySource } from './gateway-reading'
import { type InTurn, carerSource, collectAsCarer, takingTurns } from './reading'

export function carerReading(appointment: Appointment, inTurn: InTurn): Reading {
  const { self, hospital, powers } = appointment
  return {
    self,
    hospital,
    persona: personaFor(appointment),
    proxy: self.view.pid,
    mayWrite: powers.includes('consent'),
    sources: () =>
      whereOffered(self.ledger, hospital, {
        vault: carerSource(appointment, inTurn),
        gateway: carerGatewaySource(appointment, inTurn),
      }),
    download: {
      vault: (collector) => collectAsCarer(appointment, inTurn, collector),
      gateway: (collector) => collectWith(carerGateway(appointment, inTurn, parseExact), collector),
    },
  }
}

/** Return null if the hospital cannot tell, as one of release 0.4.0 cannot. */
function fetchDuplicates(appointment: Appointment): Promise<Bytes[] | null> {
  const request = encodeListDuplicatesAsProxy({ pid: appointment.pid })
  return appointment.self.ledger
    .atVault(personaFor(appointment), async (vault) => (await askVault(vault, request, decodeDuplicatesReply)).pids)
    .catch(() => null)
}

export function asCarer(given: readonly Appointment[], wallet: Wallet, actingFor: string): ChartAccess {
  /** The hospitals that have a duplicate for which she is not appointed. */
  const lacking = new SvelteSet<string>()
  async function check(appointment: Appointment): Promise<boolean> {
    const pids = (await fetchDuplicates(appointment)) ?? []
    if (!pids.every((pid) => given.some((one) => equal(one.pid, pid)))) lacking.add(appointment.hospital.name)
    return pids.length > 0
  }
  const appointments = given.map((one): Appointment => {
    let checked: Promise<boolean> | undefined
    return { ...one, checkDuplicates: () => (checked ??= check(one)) }
  })
  const inTurn = takingTurns()
  // A carer cannot find out where else the person is a patient, so any other hospital may have records.
  const isPartial = appointments[0]!.self.view.members.some(
    (member) =>
      isHospital(member) && !appointments.some((one) => equal(one.hospital.organisation, member.organisation)),
  )
  return {
    wallet,
    actingFor,
    readings: () => appointments.map((one) => carerReading(one, inTurn)),
    lacksHospitals: () => isPartial,
    duplicateGaps: () => [...lacking].map((name) => rightsWords.gaps.merged(name)),
    knownGaps: () => [
      ...(isPartial ? [rightsWords.proxy.elsewhere] : []),
      ...(appointments.some((one) => one.isLimited) ? [consentWords.carers.powers.limited] : []),
    ],
  }
}
