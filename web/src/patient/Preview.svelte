<!-- Shows the effect of a draft at each hospital, and then `children`, which signs it. -->
<script lang="ts">
  import { type Snippet, onMount } from 'svelte'
  import { SvelteMap, SvelteSet } from 'svelte/reactivity'
  import { type Bytes } from '../core/bytes'
  import { type Draft } from '../core/effects'
  import { type ConsentNames } from './consent-names.svelte'
  import { type Patient } from './patient.svelte'
  import PreviewAt from './PreviewAt.svelte'
  import { type Choices, type Signing, NO_CHOICES } from './restricting'

  interface Props {
    names: ConsentNames
    patients: readonly Patient[]
    kind: Signing
    /** It must return the same bytes as long as the terms are the same. */
    draftOf: (patient: Patient, setsAside: readonly Bytes[]) => Draft
    /** Names the records that the draft closes to everybody, if that is all that it does. */
    exceptionAt?: (patient: Patient) => string
    /** Whether the effect is folded away unless it needs her attention. */
    isBrief?: boolean
    children: Snippet<[choicesAt: (patient: Patient) => Choices]>
  }

  const { names, patients, kind, draftOf, exceptionAt, isBrief, children }: Props = $props()
  /** A hospital that does not answer must not keep her from saying no. */
  const WAIT_MS = 4000
  const choices = new SvelteMap<Patient, Choices>()
  const answered = new SvelteSet<Patient>()
  let maySign = $state(false)

  $effect(() => {
    if (patients.every((one) => answered.has(one))) maySign = true
  })
  onMount(() => {
    const timer = setTimeout(() => (maySign = true), WAIT_MS)
    return () => clearTimeout(timer)
  })
</script>

{#each patients as patient (patient.id)}
  <PreviewAt {names} {patient} {kind} {isBrief} exception={exceptionAt?.(patient)} draftOf={(setsAside) => draftOf(patient, setsAside)} choose={(some) => choices.set(patient, some)} onAnswer={() => answered.add(patient)} />
{/each}
{#if maySign}{@render children((patient) => choices.get(patient) ?? NO_CHOICES)}{/if}
