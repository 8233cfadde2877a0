<!-- Records are open only while this screen shows them: the browser keeps none. -->
<script lang="ts">
  import { type Persona } from '../core/keyring'
  import { ENDINGS } from '../core/records'
  import { saveAs } from '../files'
  import { type Ledger } from '../ledger'
  import Title from '../parts/Title.svelte'
  import { type Titled, titled } from '../patient/titles'
  import { shown, words } from '../words'
  import Job from './Job.svelte'
  import { askFor } from './reading'
  import { type Me } from './server'
  import { openRecords } from './shares'

  const { me, ledger, persona, isEmergency }: { me: Me; ledger: Ledger; persona: Persona; isEmergency: boolean } = $props()
  const KINDS = Object.entries({
    allergy: 'Allergies',
    medication: 'Medicines',
    condition: 'Conditions',
    'laboratory,report': 'Laboratory and reports',
    'vital-signs': 'Vital signs',
    immunization: 'Vaccinations',
    'encounter,procedure': 'Visits and procedures',
    document: 'Documents',
    '': 'Everything',
  })
  const PURPOSES = Object.entries({
    TREAT: 'Treatment',
    ETREAT: 'Emergency treatment, with consent',
    HPAYMT: 'Payment',
    HRESCH: 'Research',
  })

  let patient = $state('')
  let kind = $state('allergy')
  let purpose = $state('TREAT')
  let reason = $state('')
  let answer = $state('')
  let records = $state.raw<Titled[]>([])

  async function work() {
    answer = ''
    records = []
    const why = isEmergency ? { purpose: 'BTG', reason } : { purpose, reason: null }
    const wish = { patient, classes: kind ? kind.split(',') : [], ...why }
    const accesses = await askFor(ledger, persona, wish)
    const count = accesses.flatMap((one) => one.sealed).length
    const denial = accesses.find((one) => one.denial)?.denial
    answer = `Patient ${wish.patient}: ${count ? `${words.count(count)} allowed.` : 'nothing of this kind is open to you.'}`
    if (denial) answer += ` Refused: ${denial}.`
    for (const access of accesses)
      for await (const record of openRecords(ledger, persona, access)) records = [...records, titled(record)]
    if (records.length < count) answer += ` ${count - records.length} of them open only with 'p2pledger record get'.`
  }
</script>

{#snippet options(all: [string, string][])}
  {#each all as [value, name] (value)}<option {value}>{name}</option>{/each}
{/snippet}

{#if isEmergency}
  <Title text="In an emergency" lead="Records open without consent. The patient and a privacy officer will read your reason." />
{:else}
  <Title text="Ask for records" lead="The patient sees each question, and its answer." />
{/if}

{#if isEmergency}
  <p class="note">
    Your hospital signs with you, within five minutes of your second factor.
    <a href="./staff/sign-in?again&as={encodeURIComponent(me.subject)}">Sign in again</a>
  </p>
{/if}
{#if !isEmergency || me.hasFreshFactor}
  <Job action={isEmergency ? 'Break the glass' : 'Ask'} {work}>
    <label class="field">Patient's number or id <input required autocomplete="off" maxlength="512" bind:value={patient} /></label>
    <label class="field">What <select bind:value={kind}>{@render options(KINDS)}</select></label>
    {#if isEmergency}
      <label class="field">Written reason <textarea required rows="3" maxlength="1000" spellcheck="false" bind:value={reason}></textarea></label>
    {:else}
      <label class="field">Why <select bind:value={purpose}>{@render options(PURPOSES)}</select></label>
    {/if}
  </Job>
{/if}

<p role="status" class:sentence={answer}>{answer}</p>
{#each records as one (one)}
  <details>
    <summary>{one.title} · {shown.month(+new Date(one.month / 100, (one.month % 100) - 1))}</summary>
    <pre>{one.text}</pre>
    <button onclick={() => saveAs(`record-${one.index}.${ENDINGS[one.mediaType] ?? 'bin'}`, one.data)}>Save the file</button>
  </details>
{/each}
