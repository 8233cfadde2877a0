<!-- Who has looked up patients by name or number (p2pledger/portal/staff/search_log.py). -->
<script lang="ts">
  import Table from '../../parts/Table.svelte'
  import Title from '../../parts/Title.svelte'
  import { shown, words } from '../../words'
  import { ask } from '../server'
  import { told } from '../words'
  import Failure from './Failure.svelte'
  import Pager from './Pager.svelte'

  interface Search { timeMs: number; subject: string; name: string; text: string; isEmergency: boolean; patients: string[] }

  const { account }: { account: string } = $props()
  const PAGE = 50
  const form = $state({ patient: '', subject: '' })
  let wanted = $state.raw({ start: 0 })

  function onsubmit(event: Event) {
    event.preventDefault()
    wanted = { ...form, start: 0 }
  }
</script>

<Title text={told.nav.searches} lead={told.searches.lead} />
<form class="card" {onsubmit}>
  <div class="row">
    <label class="field">{told.fields.patientId} <input autocomplete="off" maxlength="512" bind:value={form.patient} /></label>
    <label class="field">{told.searches.account} <input autocomplete="off" maxlength="512" bind:value={form.subject} /></label>
  </div>
  <div class="row"><button class="solid">{told.log.search}</button></div>
</form>

{#await ask<{ rows: Search[]; total: number }>('searches', { account, ...wanted })}
  <p class="note" role="status">{words.working}</p>
{:then { rows, total }}
  <div class="card">
    {#if rows.length}
      <Table label={told.nav.searches} columns={[told.fields.when, told.fields.name, told.searches.text, told.searches.found]}>
        {#each rows as row (row)}
          <tr>
            <th scope="row" class="number">{shown.moment(row.timeMs)}</th>
            <td>{row.name}<br /><span class="soft">{row.subject}</span></td>
            <td>{row.text} {#if row.isEmergency}<span class="badge danger">{told.log.outcomes.emergency}</span>{/if}</td>
            <td>{row.patients.join(', ') || told.log.none}</td>
          </tr>
        {/each}
      </Table>
    {:else}
      <p role="status">{told.searches.none}</p>
    {/if}
    <Pager start={wanted.start} size={PAGE} {total} turn={(start) => (wanted = { ...wanted, start })} />
  </div>
{:catch error}
  <Failure {error} />
{/await}
<p class="limits">{told.searches.limits}</p>

<style>
  td { overflow-wrap: anywhere; }
</style>
