<script lang="ts">
  import Title from '../parts/Title.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { shown } from '../words'
  import Job from './Job.svelte'
  import { type Device, ask, codeOf, post } from './server'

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
    done = `The device of ${name} is ${call === 'end' ? 'ended' : 'approved'}.`
    await find()
  }
</script>

<Title text="Devices" lead="Approve one only if its owner tells you the same code. An ended device signs nothing ever again." />
{#if trouble}<Trouble error={trouble} />{/if}
<Job action="Check again" work={find} />
<p role="status" class:note={done}>{done}</p>
<ul class="cards">
  {#each devices ?? [] as one (one.subject + one.account)}
    {@const waits = one.state === 'waiting'}
    <li>
      <h2>{one.name}</h2>
      <p>{one.subject}, {one.role}. Asked {shown.moment(one.askedMs)}; {waits ? 'waits for you' : one.state === 'shift' ? 'works for 12 hours' : 'approved'}.</p>
      {#if one.state === 'shift'}<p class="note warning">Admitted in an emergency, by second factor only. Ask its owner, then approve or end it.</p>{/if}
      <p>Code <strong>{codeOf(one.account)}</strong></p>
      {#if one.state !== 'approved'}<Job action="Approve" work={() => decide('approve', one)} />{/if}
      <details>
        <summary>{waits ? 'Unknown device?' : 'Lost or replaced?'}</summary>
        <Job action="End this device" work={() => decide('end', one)} />
      </details>
    </li>
  {:else}
    {#if devices}<li>No device is approved, and none waits.</li>{/if}
  {/each}
</ul>
