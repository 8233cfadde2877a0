<!-- The patient's requests for corrections at each hospital, with their answers. -->
<script lang="ts">
  import { hex } from '../../core/bytes'
  import { type Wallet, boxSecrets } from '../../core/keyring'
  import { boxOpener } from '../../core/opening'
  import { dueMsOf, fetchCorrections } from '../../core/rights'
  import Trouble from '../../parts/Trouble.svelte'
  import { shown, words } from '../../words'
  import { type Patient } from '../patient.svelte'
  import { type Person } from '../person.svelte'
  import { rightsWords } from './words'

  const { person, wallet }: { person: Person; wallet: Wallet } = $props()
  const sentences = rightsWords.correction

  /** Null if the hospital takes no requests online. */
  async function fetchFrom({ ledger, persona }: Patient) {
    if (!(await ledger.recordSources(persona.organisation)).vault) return null
    const open = boxOpener(boxSecrets(wallet, persona.organisation)[0]!)
    return ledger.atVault(persona, (vault) => fetchCorrections(vault, open))
  }
</script>

<h2>{rightsWords.panels.corrections}</h2>
<p>{sentences.how}</p>
{#each person.patients as patient (patient.id)}
  <h3>{patient.house.name}</h3>
  {#await fetchFrom(patient)}
    <p role="status">{words.working}</p>
  {:then corrections}
    {#each corrections?.toReversed() ?? [] as { request, timeMs, answer } (hex(request.id))}
      <div class="note info">
        <p><strong dir="auto">{request.record.title}</strong></p>
        <p>{sentences.asked(shown.day(timeMs))} <q dir="auto">{request.text}</q></p>
        {#if answer}
          <p>
            <strong>{sentences.verdicts[answer.verdict]}</strong>
            {sentences.answered(answer.officer, shown.day(answer.timeMs))}
            <q dir="auto">{answer.text}</q>
          </p>
        {:else}
          <p>{words.records.due(shown.day(dueMsOf(timeMs)))}</p>
        {/if}
      </div>
    {:else}
      <p class="soft">{corrections ? sentences.none : rightsWords.byHand(patient.house.name)}</p>
    {/each}
  {:catch error}
    <Trouble {error} />
  {/await}
{/each}

<style>
  h3,
  .note,
  .note p + p {
    margin-top: 0.6rem;
  }
  q {
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
</style>
