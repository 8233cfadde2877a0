/** The sections of a clinical summary, in the order in which they load, and the records that belong to each. */

import type { FhirResource } from 'fhir/r4'

export interface Selector {
  /** Classes of p2pledger/health/fhir/compartments.py. */
  classes: readonly string[]
  /** FHIR resource types. Without any, all types of the classes. */
  types?: readonly string[]
  /** How many of the newest records are loaded when a chart is opened. */
  first: number
  /** Whether an old record can matter as much as a new one. */
  isEssential?: boolean
  /**
   * Set for a section that only loads records of other sections early, whatever their age. A vault knows it by this name
   * (p2pledger/records/wire/summary_wire.py), and `classes` are those in which the records are looked for.
   */
  priority?: 'alert' | 'latest'
}

const RESULTS = ['laboratory', 'observation', 'vital-signs']
const TABLE = {
  patient: { classes: ['demographics'], types: ['Patient'], first: 8, isEssential: true },
  allergies: { classes: ['allergy'], first: 500, isEssential: true },
  medicines: { classes: ['medication'], types: ['MedicationRequest', 'MedicationStatement'], first: 500, isEssential: true },
  /** The products that prescriptions refer to. */
  drugs: { classes: ['medication'], types: ['Medication'], first: 500, isEssential: true },
  problems: { classes: ['condition'], types: ['Condition'], first: 500, isEssential: true },
  alerts: { classes: ['other', 'device', 'procedure', 'document', 'social-history', ...RESULTS], first: 500, isEssential: true, priority: 'alert' },
  /** The latest values of each test. */
  latest: { classes: RESULTS, first: 500, isEssential: true, priority: 'latest' },
  results: { classes: ['laboratory', 'observation'], first: 100 },
  vitals: { classes: ['vital-signs'], first: 60 },
  letters: { classes: ['document', 'report'], first: 15 },
  doses: { classes: ['medication'], types: ['MedicationAdministration', 'MedicationDispense'], first: 15 },
  vaccinations: { classes: ['immunization'], first: 25 },
  visits: { classes: ['encounter', 'procedure'], first: 25 },
  other: { classes: ['careplan', 'device', 'social-history', 'other'], first: 15 },
  family: { classes: ['condition', 'demographics'], types: ['FamilyMemberHistory', 'RelatedPerson'], first: 10 },
  billing: { classes: ['billing', 'directory'], first: 0 },
} satisfies Record<string, Selector>

export type Section = keyof typeof TABLE
export const SELECTORS: Record<Section, Selector> = TABLE
export const SECTIONS = Object.keys(TABLE) as Section[]
/** How many records "Load older entries" adds. One emergency access holds this many. */
export const OLDER_COUNT = 256

export function sectionOf(resourceClass: string, type: string): Section {
  const holds = ({ classes, types, priority }: Selector) => !priority && classes.includes(resourceClass) && (types?.includes(type) ?? true)
  return SECTIONS.find((one) => holds(SELECTORS[one])) ?? 'other'
}

const HOMES: Partial<Record<string, Section>> = { ServiceRequest: 'visits', DocumentReference: 'letters', Composition: 'letters', DiagnosticReport: 'letters' }

/** Return the section that lists a record which arrived with the records of `loadedIn`. */
export function homeOf(resource: FhirResource | null, loadedIn: Section): Section {
  if (resource?.resourceType === 'Medication') return 'drugs'
  if (!SELECTORS[loadedIn].priority) return loadedIn
  if (resource?.resourceType !== 'Observation') return HOMES[resource?.resourceType ?? 'DocumentReference'] ?? 'other'
  return JSON.stringify(resource.category ?? null).includes('"vital-signs"') ? 'vitals' : 'results'
}

/** Return the sections that have the records which a priority section loads early. */
export function sectionsBehind(section: Section): Section[] {
  const { priority, classes } = SELECTORS[section]
  return priority ? SECTIONS.filter((one) => !SELECTORS[one].priority && SELECTORS[one].classes.some((name) => classes.includes(name))) : []
}
