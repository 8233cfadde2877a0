<!-- The choice of a condition. If the consortium offers none, it shows only `ifNone`. -->
<script lang="ts">
  import { untrack } from 'svelte'
  import { type Condition, type Template } from '../core/templates'
  import Choice from '../parts/Choice.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { words } from '../words'
  import { SETTING_MAX, fetchTemplates, placeholderOf, sentenceOf } from './conditions'
  import { type Patient } from './patient.svelte'

  /** `pick` gets null for no condition, and undefined while a setting is missing. */
  const { patient, pick, ifNone }: { patient: Patient; ifNone?: string; pick: (condition: Condition | null | undefined) => void } = $props()
  const told = words.policies

  let templates = $state.raw<Template[]>([])
  let isLoaded = $state(false)
  let error = $state.raw<unknown>(null)
  let chosen = $state('')
  let typed = $state<Record<string, number>>({})
  const template = $derived(templates.find((one) => one.name === chosen))
  const answers = $derived<Record<string, string>>({ '': told.none, ...Object.fromEntries(templates.map((one) => [one.name, sentenceOf(one)])) })

  async function load() {
    error = null
    templates = await fetchTemplates(patient).catch((failure) => ((error = failure), []))
    isLoaded = true
  }

  $effect(() => void untrack(load))
  $effect(() => {
    if (!template) return void pick(null)
    const values = template.settings.map((name) => typed[`${chosen} ${name}`]!)
    pick(values.every((one) => Number.isInteger(one) && one >= 0 && one <= SETTING_MAX) ? { template, values } : undefined)
  })
</script>

{#if error}<Trouble {error} again={load} />{/if}
{#if templates.length}<Choice question={told.question} {answers} bind:chosen />{:else if ifNone && isLoaded && !error}<p class="note info">{ifNone}</p>{/if}
{#if template}
  {#each template.settings as name, at (name)}
    <label class="field">
      {told.number(placeholderOf(at))}
      <input type="number" inputmode="numeric" min="0" max={SETTING_MAX} required bind:value={typed[`${chosen} ${name}`]} />
    </label>
  {/each}
{/if}
