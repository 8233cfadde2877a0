<!-- A privacy officer has no words and no wallet: the key is this device's, and the employer approves and ends it. -->
<script lang="ts">
  import { hex, random, unhex } from '../core/bytes'
  import { type Value } from '../core/codec'
  import { type Member } from '../core/founding'
  import { type Persona } from '../core/keyring'
  import { deviceKey, personaOf } from '../device'
  import { forget, keep, kept } from '../keep'
  import { Ledger } from '../ledger'
  import { memberOf } from '../names'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'
  import Header from '../parts/Header.svelte'
  import Slip from '../parts/Slip.svelte'
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { shown, words } from '../words'
  import Deletions from './officer/Deletions.svelte'
  import { type Duties, fetchDuties } from './officer/duties'
  import Reviews from './officer/Reviews.svelte'
  import { told } from './words'

  let found = $state.raw<{ ledger: Ledger; persona?: Persona; duties?: Duties | null; houses: readonly Member[] }>()
  let trouble = $state.raw<unknown>(null)
  let chosen = $state<string>()
  let signed = 0

  async function find() {
    try {
      const [ledger, key] = [await Ledger.open(), await kept('officer')]
      const persona = key && personaOf(key)
      const duties = persona && (await fetchDuties(ledger, persona, signed))
      found = { ledger, persona, duties, houses: duties ? [] : await ledger.houses() }
      trouble = null
    } catch (error) {
      trouble = error
    }
  }
  void find()

  async function sign(operations: Value[]) {
    signed = await found!.ledger.submitAll(found!.persona!, operations)
    await find()
  }

  const enrol = async () => keep('officer', await deviceKey(random(32), unhex(chosen!))).then(find)
</script>

<Header />
<main>
  <Title text={told.officer.title} />
  {#if trouble}<Trouble error={trouble} again={find} />{/if}
  {#if found?.duties}
    {@const { provenMs, isCut } = found.duties}
    <p class="lead">{told.officer.asOf(shown.moment(provenMs))} {isCut ? told.officer.isCut : ''}</p>
    <Form action={words.looked.renew} work={find} />
    <h2>{told.nav.review}</h2>
    <Reviews duties={found.duties} {sign} />
    <h2>{told.nav.deletions}</h2>
    <Deletions duties={found.duties}>
      {#snippet decision(one)}
        <p>{told.fields.patient} <code>{hex(one.pid)}</code></p>
        {#if one.status === 'requested'}
          <p>{told.officer.needsKeys} <code>p2pledger erase decide {hex(one.id)}</code></p>
        {/if}
      {/snippet}
    </Deletions>
  {:else if found?.persona}
    {@const house = memberOf(found.houses, found.persona.organisation)}
    <p class="lead">{told.officer.unapproved}</p>
    <code>p2pledger portal admit FILE --auditor-days DAYS</code>
    {#if house}<Slip ledger={found.ledger} persona={found.persona} {house} kind="auditor" />{/if}
    <Form action={words.looked.renew} work={find} />
    <p class="actions"><button onclick={() => forget('officer').then(find)}>{told.officer.newKey}</button></p>
  {:else if found}
    <Form action={words.start.go} work={enrol}>
      <Choice question={told.officer.employer} answers={Object.fromEntries(found.houses.map((one) => [hex(one.organisation), one.name]))} bind:chosen />
    </Form>
  {:else if !trouble}
    <p role="status">{words.working}</p>
  {/if}
</main>
