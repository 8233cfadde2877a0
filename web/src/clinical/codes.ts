/** The codes and words that the clinical rules recognise. They are copied from p2pledger/health/fhir/clinical/codes.py. */

import type { CodeableConcept } from 'fhir/r4'
import tables from './codes.json'
import { type Some, listOf } from './fhir'

export const [LOINC, SNOMED] = ['http://loinc.org', 'http://snomed.info/sct']
export type CodeTable = keyof typeof tables.codes
export type Pattern = keyof typeof tables.patterns

const SETS = new Map(Object.entries(tables.codes).map(([name, codes]) => [name, new Set(codes.split(' '))]))
const PATTERNS = new Map(Object.entries(tables.patterns).map(([name, source]) => [name, new RegExp(source, 'i')]))

export const codesIn = (table: CodeTable): string[] => [...SETS.get(table)!]
export const isIn = (table: CodeTable, code: string | undefined): boolean => SETS.get(table)!.has(code ?? '')
export const matches = (pattern: Pattern, text: string): boolean => PATTERNS.get(pattern)!.test(text.trim())
export const without = (pattern: Pattern, text: string): string =>
  text.replace(new RegExp(PATTERNS.get(pattern)!, 'gi'), ' ')

const codingsOf = (concepts: Some<CodeableConcept>) => listOf(concepts).flatMap((one) => listOf(one.coding))

/** Return whether a concept has a code from a table, in this code system if one is given. */
export function hasCode(concepts: Some<CodeableConcept>, table: CodeTable, system?: string): boolean {
  return codingsOf(concepts).some((one) => isIn(table, one.code) && (!system || one.system === system))
}

/** Return whether a concept has an ICD-10 code, of any edition, that matches a pattern. */
export function hasIcdCode(concepts: Some<CodeableConcept>, pattern: Pattern): boolean {
  return codingsOf(concepts).some((one) => /icd-10/i.test(one.system ?? '') && matches(pattern, one.code ?? ''))
}
