<!-- The clinical summary of an unlocked wallet. Hospitals that are found later join it by themselves. -->
<script lang="ts">
  import { onDestroy, untrack } from 'svelte'
  import { fileRecordsOf } from '../clinical/attachments'
  import { Chart } from '../clinical/chart.svelte'
  import { type Entry } from '../clinical/entries'
  import { noteTextOf, proxyIdOf } from '../clinical/patient-notes'
  import { type Section } from '../clinical/sections'
  import { type Source } from '../clinical/source'
  import Summary from '../clinical/Summary.svelte'
  import { type Wallet } from '../core/keyring'
  import { type CopiedBatch, ERASED_MAX, type OwnRecord } from '../core/records'
  import Form from '../parts/Form.svelte'
  import { shown, words } from '../words'
  import { type Patient } from './patient.svelte'
  import { type Person } from './person.svelte'
  import CorrectionForm from './rights/CorrectionForm.svelte'
  import Rights from './rights/Rights.svelte'
  import { asPatient } from './rights/sending'
  import { ownDownloads } from './rights/whole-record'
  import { rightsWords } from './rights/words'
  import { carerName } from './sentences'
  import { onlineSources, vaultSource } from './sources'

  interface Props {
    person: Person
    wallet: Wallet
    filed?: { patient: Patient; copy: CopiedBatch[] }
    first?: Section
    erase: (patient: Patient, records: OwnRecord[]) => Promise<void>
  }

  const { person, wallet, filed, first, erase }: Props = $props()
  const told = words.records
  const chart = new Chart()
  const owners = new Map<Source, Patient>()
  /** The hospitals that have records which none of the wallet's keys opens. */
  let closed = $state.raw<Patient[]>([])
  let marked = $state.raw<Entry[]>([])
  let hasAsked = $state(false)

  function add(patient: Patient) {
    if ([...owners.values()].includes(patient)) return
    const onClosed = () => (closed = [...closed, patient])
    for (const source of filed?.patient === patient ? [vaultSource(patient, wallet, onClosed, filed.copy)] : onlineSources(patient, wallet, onClosed)) {
      owners.set(source, patient)
      void chart.add(source)
    }
  }

  $effect(() => person.patients.forEach((patient) => untrack(() => add(patient))))
  $effect(() => void (chart.lacksSources = person.unreached.length + person.pending.length > 0))
  onDestroy(() => chart.close())

  async function eraseMarked() {
    for (const [source, entries] of Map.groupBy(marked, (one) => one.source)) {
      const files = (await Promise.all(entries.map(fileRecordsOf))).flat()
      const records = [...new Map([...entries.map((one) => one.record), ...files].flatMap((one) => (one.stored ? [[one.key, one.stored] as const] : []))).values()]
      for (let at = 0; at < records.length; at += ERASED_MAX) await erase(owners.get(source)!, records.slice(at, at + ERASED_MAX))
      marked = marked.filter((one) => one.source !== source)
    }
    hasAsked = true
  }
</script>

{#if person.unreached.length}<p class="note warning">{words.hospitals.unasked(shown.list(person.unreached.map((one) => one.name)))}</p>{/if}
{#if closed.length}<p class="note warning">{told.closed}</p>{/if}
{#snippet rights()}<Rights {chart} {wallet} downloads={ownDownloads(() => ({ person, wallet, filed, closed }))} senders={person.patients.map(asPatient)} />{/snippet}
{#if !first}{@render rights()}{/if}
<Summary {chart} {first}>
  {#snippet actions(entry)}
    {@const patient = owners.get(entry.source) ?? person.patients.find((one) => one.house.name === entry.source.name)}
    {@const proxy = proxyIdOf(entry.resource)}
    {#if patient && proxy}<p>{rightsWords.proxy.author(carerName(patient.view, proxy))}</p>{/if}
    {#if patient && (proxy || noteTextOf(entry.resource) === undefined)}<CorrectionForm sender={asPatient(patient)} {entry} />{/if}
    {#if entry.record.stored}
      {@const others = marked.filter((one) => one.record !== entry.record)}
      {@const checked = others.length < marked.length}
      <label>
        <input type="checkbox" {checked} disabled={others.length === ERASED_MAX} onchange={() => (marked = checked ? others : [...others, entry])} />
        {told.mark}
      </label>
    {/if}
  {/snippet}
</Summary>
{#if first}{@render rights()}{/if}
{#if chart.entries.length && chart.entries.every((one) => one.record.stored)}<p class="limits">{told.checked}</p>{/if}
{#if marked.length}
  <div class="note alarm pinned">
    <Form action={told.erase} tone="danger" work={eraseMarked}>
      <p><strong>{told.final(words.count(marked.length))}</strong></p>
      <p class="small">{shown.list(marked.map((one) => one.title))}</p>
      {#snippet alternative()}<button type="button" onclick={() => (marked = [])}>{words.allow.decline}</button>{/snippet}
    </Form>
  </div>
{:else if hasAsked}
  <p class="note success pinned" role="status">{words.hospitals.erasureAsked}</p>
{/if}

<style>
  .pinned { position: sticky; bottom: 0.5rem; max-height: 40vh; overflow-y: auto; }
</style>
