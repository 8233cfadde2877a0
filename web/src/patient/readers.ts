/** Whom a patient can allow or block, and whom her existing permissions name. */

import { SvelteMap } from 'svelte/reactivity'
import { type Permission } from '../core/affairs'
import { type Bytes, concat, equal, hex } from '../core/bytes'
import { sourceOf } from '../core/decoding'
import { Code } from '../core/errors'
import { type Line } from '../core/log'
import { type Actor, BLOCK_MARK, checkName, isPersonalGroup, namesActor, roleHandle, signedStaff } from '../core/readers'
import { type Row } from '../core/rows'
import { askVault } from '../core/vault'
import { type ReaderNote, decodeCredential, decodeReaderNotesReply } from '../core/wire/readers'
import { encodeListReaderNotes } from '../core/wire/requests'
import { kept } from '../keep'
import { staffId } from '../names'
import { shown, words } from '../words'
import { type Patient } from './patient.svelte'
import { type Person } from './person.svelte'
import { who } from './sentences'
import { isStaff } from './view'

const ROLES = ['physician', 'nurse', 'pharmacist', 'paramedic', 'therapist', 'clerk', 'claims', 'researcher', 'auditor']

export interface Reader extends Actor {
  name: string
  employer: Bytes
  /** From a visit's code: the name as the employer has signed it. */
  signed?: Row
  /** From the access log: the identity behind a personal group. */
  device?: Bytes
}
export interface NamedActor extends Actor { name: string; signed?: Row }
/** `isRepeat` marks a further browser of somebody who is listed earlier. */
export interface ListedReader extends Reader { id: string; label: string; isNamed: boolean; isRepeat?: boolean }

/** Whether a registered staff member asked, as opposed to the patient, a proxy, the custodian itself or a stranger. */
const isByStaff = (line: Line) =>
  line.person !== null && isStaff(line) && line.decision !== Code.unknownActor && !equal(line.person, line.organisation) && !equal(line.person, line.pid)

/** The newest line of each staff identity in the person's access logs, the most recent first. */
const latestLines = (person: Person) => [...Map.groupBy(person.lines.filter(({ line }) => isByStaff(line)), ({ line }) => staffId(line)).values()].map((some) => some[0]!)

/** The personal groups of identities that share a name, by `staffId`. They tell one person's browsers from namesakes. */
const groups = new SvelteMap<string, string>()
const personOf = (line: Line) => groups.get(staffId(line)) ?? staffId(line)

/** Ask for the names and groups of those staff. Until they arrive, `knownReaders` tells the identities apart by date. */
export async function loadStaffNames(person: Person): Promise<void> {
  const latest = latestLines(person)
  await Promise.all([...Map.groupBy(latest, (one) => one.patient)].map(([patient, some]) => patient.explanations.load(some.map((one) => one.line))))
  const unclear = knownReaders(person).filter((one) => one.isNamed && one.label !== one.name && !groups.has(one.id))
  for (const reader of unclear) {
    const { patient } = latestLines(person).find(({ line }) => staffId(line) === reader.id)!
    await onAllDevices(patient, reader).then(({ handle }) => groups.set(reader.id, hex(handle)), console.warn)
  }
}

/** Return the staff in the person's access logs, and then the organisations. */
export function knownReaders(person: Person): ListedReader[] {
  const latest = latestLines(person).map((one) => ({ ...one, name: who(one.patient.view, one.line) }))
  const people = latest.map(({ patient, line, name }, at): ListedReader => {
    const isNamed = staffId(line) in patient.view.names
    const isClear = isNamed && latest.every((one) => one.name !== name || personOf(one.line) === personOf(line))
    const isRepeat = latest.findIndex((one) => personOf(one.line) === personOf(line)) < at
    const label = isClear ? name : `${name} (${shown.moment(line.timeMs)})`
    return { kind: 'person', handle: line.person!, employer: line.organisation, id: staffId(line), name, label, isNamed, isRepeat }
  })
  const organisations = person.patients[0]!.view.members.map(({ organisation, name }): ListedReader => {
    const label = words.allow.house(name)
    return { kind: 'organisation', handle: organisation, employer: organisation, id: hex(organisation), name: label, label, isNamed: true }
  })
  return [...people, ...organisations]
}

/** The log names one browser of a person. Return the whole person instead, if the employer has given them a group. */
export async function onAllDevices({ ledger, persona }: Patient, reader: Reader): Promise<Reader> {
  if (reader.kind !== 'person') return reader
  const held = await ledger.ask(persona, (session) => ledger.rows(session, 'credential', ROLES.map((role) => concat(reader.handle, roleHandle(role)))))
  const handle = held.flatMap((one) => decodeCredential(one).groups).map((group) => group.handle).find((one) => isPersonalGroup(one, reader.employer))
  return handle ? { ...reader, kind: 'group', handle, device: reader.handle } : reader
}

export const blocks = (permission: Permission, actor: Actor): boolean => Boolean(permission.isBlock) && namesActor(permission.actors, BLOCK_MARK, actor)

/** Blocks whose ids are in `setAside` do not count. */
export const hasBlocked = ({ view }: Patient, actor: Actor, setAside: readonly Bytes[] = []): boolean =>
  view.permissions.some((one) => !one.isRevoked && one.toMs > view.provenMs && blocks(one, actor) && !setAside.some((id) => equal(id, one.consent)))

/** Return the name in a vault's note, if the chain and the employer's signature bear it out. */
export async function nameInNote(patient: Patient, readers: readonly ListedReader[], permission: Permission, { actor, name: signed, device }: ReaderNote): Promise<string | undefined> {
  const blocked = signed && blocks(permission, actor) && signedStaff(patient.ledger.chain, patient.view.members, sourceOf(signed))
  if (blocked && equal(blocked.handle, actor.handle)) return blocked.name
  if (permission.actors?.length !== 1 || !namesActor(permission.actors, actor.salt, actor)) return undefined
  if (actor.kind === 'role') return equal(actor.handle, roleHandle('physician')) ? words.allow.doctors : undefined
  if (actor.kind !== 'group') return readers.find((one) => one.kind === actor.kind && equal(one.handle, actor.handle))?.name

  const listed = device && readers.find((one) => equal(one.handle, device))
  const named = signed ? checkName(patient.ledger.chain, patient.view.members, sourceOf(signed)) : listed && (await onAllDevices(patient, listed))
  if (named && equal(named.handle, actor.handle)) return named.name
  const employer = patient.view.members.find((one) => isPersonalGroup(actor.handle, one.organisation))
  return employer && words.looked.somebody(employer.name)
}

/** Ask the vault whom the permissions from other devices name. Return them by consent id. Throws Unavailable. */
export async function fetchReaderNames(patient: Patient, readers: readonly ListedReader[]): Promise<Record<string, NamedActor>> {
  const { ledger, persona, view, id } = patient
  const given = (await kept(`given/${id}`)) ?? {}
  const unnamed = view.permissions.filter((one) => !readers.some((reader) => blocks(one, reader)) && !one.restriction && !one.isForAnybody && !given[hex(one.consent)])
  if (!unnamed.length || !ledger.hasVault(persona.organisation)) return {}
  const { notes } = await ledger.atVault(persona, (vault) => askVault(vault, encodeListReaderNotes({ pid: view.pid }), decodeReaderNotesReply))
  const names: Record<string, NamedActor> = {}
  for (const permission of unnamed) {
    const note = notes.find((one) => equal(one.consentId, permission.consent))
    const name = note && (await nameInNote(patient, readers, permission, note))
    if (name) names[hex(permission.consent)] = { kind: note.actor.kind, handle: note.actor.handle, name, signed: note.name ? sourceOf(note.name) : undefined }
  }
  return names
}
