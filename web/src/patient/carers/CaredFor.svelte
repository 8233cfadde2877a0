<!-- The people for whom the owner acts. An invitation, or the desk's QR code, leads here too. -->
<script lang="ts">
  import { hex } from '../../core/bytes'
  import { NAME_LENGTH_MAX } from '../../core/links'
  import Form from '../../parts/Form.svelte'
  import Title from '../../parts/Title.svelte'
  import Trouble from '../../parts/Trouble.svelte'
  import { shown, words } from '../../words'
  import { consentWords } from '../consent-words'
  import { type Patient } from '../patient.svelte'
  import { type Person } from '../person.svelte'
  import { shortId } from '../sentences'
  import AppointmentCard from './AppointmentCard.svelte'
  import {
    type Appointment,
    caredFor,
    fetchAppointments,
    forgetPerson,
    isFor,
    placeFor,
    remember,
  } from './appointments'
  import CareLink from './CareLink.svelte'

  const { person, patient, link }: { person: Person; patient: Patient; link: string } = $props()
  const told = consentWords.carers
  const names = $state<Record<string, string>>({})
  let changes = $state(0)
  const again = () => changes++

  async function add(appointment: Appointment) {
    location.hash = placeFor(await remember(names[hex(appointment.pid)]!.trim(), [appointment]))
  }
</script>

{#if link}
  <CareLink {person} {patient} {link} />
{:else}
  <Title text={told.people} lead={told.peopleLead} />
  {#key changes}
    {#await Promise.all([caredFor(), fetchAppointments(person)])}
      <p role="status">{words.working}</p>
    {:then [people, { found, unreached }]}
      {@const unnamed = found.filter((one) => !people.some((cared) => isFor(cared, one)))}
      {#if unreached.length}<p class="note warning">{told.unreached(shown.list(unreached))}</p>{/if}
      <ul class="cards">
        {#each people as cared (cared.id)}
          <li>
            <h2>{cared.name}</h2>
            {#if found.some((one) => isFor(cared, one))}
              <p class="actions">
                <a class="button solid" href="#{placeFor(cared)}">{told.act(cared.name)}</a>
              </p>
            {:else}
              <p>{told.inactiveWhy}</p>
              <Form action={told.remove} tone="plain" work={() => forgetPerson(cared).then(again)} />
            {/if}
          </li>
        {/each}
        {#each unnamed as one (one.self.id + hex(one.pid))}
          <li>
            <AppointmentCard appointment={one} ended={again} />
            <Form action={words.start.go} work={() => add(one)}>
              <label class="field">
                {told.nameOf(shortId(one.pid))}
                <input required pattern=".*\S.*" maxlength={NAME_LENGTH_MAX} bind:value={names[hex(one.pid)]} />
              </label>
            </Form>
          </li>
        {/each}
        {#if !people.length && !unnamed.length}<li class="over">{told.nobody}</li>{/if}
      </ul>
    {:catch error}
      <Trouble {error} {again} />
    {/await}
  {/key}
{/if}
