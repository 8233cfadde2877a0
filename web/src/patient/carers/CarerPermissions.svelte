<!-- The permissions that a carer may see and stop, at each hospital where she may consent. -->
<script lang="ts">
  import { type Permission } from '../../core/affairs'
  import { hex } from '../../core/bytes'
  import { revoke } from '../../core/operations'
  import { NEVER_MS } from '../../core/rows'
  import { saveAs } from '../../files'
  import Form from '../../parts/Form.svelte'
  import Title from '../../parts/Title.svelte'
  import Trouble from '../../parts/Trouble.svelte'
  import { shown, words } from '../../words'
  import { consentWords } from '../consent-words'
  import { firstHalfOf, secondHalfOf } from '../essentials'
  import { type Person } from '../person.svelte'
  import { knownReaders } from '../readers'
  import { restricts } from '../restricting'
  import { type Appointment, type CaredFor, placeFor } from './appointments'
  import { deliverCards, fetchConsents, fetchNames } from './consenting'

  const { person, cared, appointments }: { person: Person; cared: CaredFor; appointments: Appointment[] } = $props()
  const told = consentWords.carers
  let changes = $state(0)

  async function load(appointment: Appointment) {
    const all = await fetchConsents(appointment)
    const cards = await deliverCards(appointment, all)
    const organisations = knownReaders(person).filter((one) => one.kind === 'organisation')
    const names = await fetchNames(appointment, all, organisations).catch(() => null)
    const entries = all
      .filter((one) => !restricts(one) && !firstHalfOf(all, one))
      .map((one) => [one, secondHalfOf(all, one)].filter((half) => half !== undefined))
    return { entries, cards, names, restrictions: all.filter(restricts).length }
  }

  function termsOf([first, second]: Permission[]): string {
    const purposes = first!.purposes.map(
      (code) => (told.purposes as Record<string, string>)[code] ?? words.purposes.other,
    )
    return `${told.extents[second ? 'usual' : first!.extent]} · ${shown.list(purposes) || consentWords.terms.anyPurpose}`
  }

  async function stop({ self }: Appointment, halves: Permission[]) {
    const operations = halves.map((one) => revoke(one.consent))
    await self.ledger.submitAll(self.persona, operations)
    changes++
  }
</script>

<Title text={told.mayTitle(cared.name)} lead={told.policies[appointments[0]!.self.view.policy]} />
<p class="actions"><a class="button solid" href="#{placeFor(cared, 'allow')}">{words.allow.title}</a></p>
{#if changes}<p class="note success" role="status">{told.stoppedOne}</p>{/if}
{#each appointments as appointment (hex(appointment.pid))}
  {@const { name } = appointment.hospital}
  <h2>{name}</h2>
  {#if appointment.isLimited}<p class="note info">{told.hidden}</p>{/if}
  {#key changes}
    {#await load(appointment)}
      <p role="status">{words.working}</p>
    {:then { entries, cards, names, restrictions }}
      {#if restrictions}<p class="note info">{told.restrictions(restrictions)}</p>{/if}
      {#if entries.length && !names}<p class="note warning">{words.may.namesMissing(name)}</p>{/if}
      <ul class="cards">
        {#each entries as halves (hex(halves[0]!.consent))}
          {@const first = halves[0]!}
          <li>
            <h3>
              {first.isForAnybody ? words.may.anybody : (names?.[hex(first.consent)] ?? told.unnamed)}
            </h3>
            <p>{termsOf(halves)}</p>
            <p class="soft">
              {first.toMs < NEVER_MS ? words.may.until(shown.moment(first.toMs)) : words.may.endless}
            </p>
            {#each halves.map((one) => cards[hex(one.consent)]).filter((card) => card !== undefined) as card (card)}
              <div class="note warning">
                <p>{words.allow.undelivered(name)}</p>
                <p class="actions">
                  <button onclick={() => saveAs('permission.json', card)}>{words.allow.save}</button>
                </p>
              </div>
            {/each}
            <Form action={words.may.stop} tone="plain" work={() => stop(appointment, halves)} />
          </li>
        {:else}
          <li class="over">{told.none}</li>
        {/each}
      </ul>
    {:catch error}
      <Trouble {error} />
    {/await}
  {/key}
{/each}
