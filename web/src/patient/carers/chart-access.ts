/** A carer's way into the chart that `OpenChart.svelte` shows. She signs an access on the chain for each request. */

import { federatedGateway } from '../../clinical/federation'
import { equal } from '../../core/bytes'
import { isHospital } from '../../core/founding'
import type { Wallet } from '../../core/keyring'
import type { ChartAccess, Reading } from '../chart-access'
import { consentWords } from '../consent-words'
import { parseExact } from '../rights/exact-json'
import { collectWith } from '../rights/gateway-records'
import { rightsWords } from '../rights/words'
import { whereOffered } from '../sources'
import { type Appointment, personaFor } from './appointments'
import { carerExchange, carerGatewaySource } from './gateway-reading'
import { type InTurn, carerSource, collectAsCarer } from './reading'

function carerReading(appointment: Appointment, inTurn: InTurn): Reading {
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
      gateway: (collector) => collectWith(federatedGateway(carerExchange(appointment, inTurn), parseExact), collector),
    },
  }
}

export function asCarer(appointments: readonly Appointment[], wallet: Wallet, actingFor: string): ChartAccess {
  let turn: Promise<unknown> = Promise.resolve()
  const inTurn: InTurn = (work) => (turn = turn.then(work, work))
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
    knownGaps: () => [
      ...(isPartial ? [rightsWords.proxy.elsewhere] : []),
      ...(appointments.some((one) => one.isLimited) ? [consentWords.carers.powers.limited] : []),
    ],
  }
}
