<!-- The records that may be one person, side by side (p2pledger/custodian/patients/review_desk.py). -->
<script lang="ts">
  import { dateText } from '../clinical/fhir'
  import { hex } from '../core/bytes'
  import { sha256 } from '../core/crypto'
  import { type Persona } from '../core/keyring'
  import Job from './Job.svelte'
  import { ask } from './server'
  import { told } from './words'

  interface Side { pid: string; numbers: [system: string, value: string][]; name: string; born: string }
  interface Review { records: Side[]; reason: keyof typeof words.reasons; shared: string | null; isBinding: boolean }

  const { persona }: { persona: Persona } = $props()
  const words = told.desk.duplicates
  const call = <T,>(name: string, body: object = {}) => ask<T>(`desk/${name}`, { account: hex(persona.account), ...body })
  const keyOf = (review: Review) => review.records.map(one => one.pid).join()

  let list = $state.raw<{ total: number; rows: Review[] }>()
  let needingForm = $state<string>()
  let warned = $state<string>()
  let scans = $state<FileList>()

  async function load() {
    list = await call('reviews')
  }

  async function decide(review: Review, isSame: boolean) {
    const scan = needingForm === keyOf(review) ? scans?.[0] : undefined
    const document = scan?.size ? hex(sha256(new Uint8Array(await scan.arrayBuffer()))) : null
    const pids = review.records.map(one => one.pid)
    const warnsFirst = warned !== keyOf(review)
    const { needsForm, closesChart } = await call<{ needsForm: boolean; closesChart?: boolean }>('decide', { pids, isSame, document, warnsFirst })
    warned = closesChart ? keyOf(review) : undefined
    needingForm = needsForm ? keyOf(review) : undefined
    scans = undefined
    if (!needsForm && !closesChart) await load()
  }
</script>

<h2>{words.title}</h2>
<Job action={words.show} tone="plain" work={load} />
{#if list}
  <p role="status">{words.waiting(String(list.total))}</p>
  {#each list.rows as review (keyOf(review))}
    <section class="card">
      <p>{words.reasons[review.reason]} {#if review.shared}<strong>{review.shared}</strong>{/if}</p>
      <table>
        <tbody>
          <tr>
            <th scope="row">{told.fields.name}</th>
            {#each review.records as { name }}<td>{name || words.unknown}</td>{/each}
          </tr>
          <tr>
            <th scope="row">{told.fields.birthDate}</th>
            {#each review.records as { born }}<td>{born ? dateText(born) : words.unknown}</td>{/each}
          </tr>
          <tr>
            <th scope="row">{told.fields.number}</th>
            {#each review.records as { numbers, pid }}
              <td>{#each numbers as [system, value]}<div>{value} <small>{system}</small></div>{:else}{pid}{/each}</td>
            {/each}
          </tr>
        </tbody>
      </table>
      {#if review.isBinding}<p class="note info">{words.binding}</p>{/if}
      <Job action={words.same} tone="plain" work={() => decide(review, true)}>
        <label><input type="checkbox" required /> {words.checked}</label>
        {#if warned === keyOf(review)}<label class="note warning"><input type="checkbox" required /> <span role="alert">{words.closes}</span></label>{/if}
      </Job>
      <Job action={words.different} tone="plain" work={() => decide(review, false)}>
        {#if needingForm === keyOf(review)}
          <label class="field note warning">{words.form} <input type="file" required bind:files={scans} /></label>
        {/if}
      </Job>
    </section>
  {/each}
{/if}

<style>
  table {
    margin-top: 0.5rem;
    table-layout: fixed;
    overflow-wrap: anywhere;
  }
  [role='status'],
  label.note {
    margin-top: 1rem;
  }
  small {
    display: block;
    color: var(--soft);
  }
  @media (max-width: 40rem) {
    tr {
      display: grid;
      grid-template-columns: 1fr 1fr;
    }
    th {
      grid-column: span 2;
      padding-bottom: 0;
    }
  }
</style>
