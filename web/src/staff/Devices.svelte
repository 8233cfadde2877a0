<script lang="ts">
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { shown, words } from '../words'
  import Job from './Job.svelte'
  import { type Device, ask, codeOf, post } from './server'
  import { roleName, told } from './words'

  let devices = $state.raw<Device[]>()
  let trouble = $state.raw<unknown>(null)
  let done = $state('')

  async function find() {
    devices = await ask<Device[]>('devices')
    trouble = null
  }
  find().catch((error) => (trouble = error))

  async function decide(call: 'approve' | 'end', { subject, account, name }: Device) {
    await post(call, { subject, account })
    done = call === 'end' ? told.devices.revoked(name) : told.devices.approved(name)
    await find()
  }
</script>

<Title text={told.nav.devices} lead={told.devices.lead} />
{#if trouble}<Trouble error={trouble} />{/if}
<Job action={words.looked.renew} tone="plain" work={find} />
<p role="status" class:note={done}>{done}</p>
<ul class="cards">
  {#each devices ?? [] as one (one.subject + one.account)}
    {@const waits = one.state === 'waiting'}
    <li>
      <h2>{one.name}</h2>
      <p>{one.subject}, {roleName(one.role)}. {told.devices.asked(shown.moment(one.askedMs))} {waits ? told.devices.isWaiting : one.state === 'shift' ? told.devices.isTemporary : told.devices.isApproved}.</p>
      {#if one.state === 'shift'}<p class="note warning">{told.devices.shift}</p>{/if}
      <p>{told.devices.code} <strong>{codeOf(one.account)}</strong></p>
      {#if one.state !== 'approved'}<Job action={told.devices.approve} work={() => decide('approve', one)} />{/if}
      <details>
        <summary>{waits ? told.devices.unknown : told.devices.lost}</summary>
        <Job action={told.devices.revoke} tone="danger" work={() => decide('end', one)} />
      </details>
    </li>
  {:else}
    {#if devices}<li>{told.devices.none}</li>{/if}
  {/each}
</ul>
