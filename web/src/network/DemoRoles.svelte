<script lang="ts">
  import Form from '../parts/Form.svelte'
  import { type Demo, enterAsPatient } from './demo'
  import { networkWords } from './words'

  const { demo }: { demo: Demo } = $props()
  const told = networkWords.demo
  let chosen = $state(0)
  const hospital = $derived(demo.hospitals[chosen]!)
</script>

<div class="row heading">
  <h2>{told.title}</h2>
  <div class="row small" role="group" aria-label={told.at}>
    {told.at}
    {#each demo.hospitals as one, at (one.id)}<button class="quiet" aria-pressed={at === chosen} onclick={() => (chosen = at)}>{one.name}</button>{/each}
  </div>
</div>
<ul class="grid" style:--column="12rem">
  <li class="card">
    <Form action={told.roles.patient} work={() => enterAsPatient(demo)} />
    <p class="small">{told.tasks.patient} <strong translate="no">{demo.password}</strong></p>
  </li>
  {#each ['doctor', 'desk', 'officer', 'operator'] as const as role (role)}
    <li class="card">
      <p class="actions"><a class="button solid" href={hospital.signIn[role]}>{told.roles[role]}</a></p>
      <p class="small">{told.tasks[role]} {#if role === 'doctor'}<strong>{hospital.patientNumber}</strong>{/if}</p>
    </li>
  {/each}
</ul>
<details class="small">
  <summary>{told.tips}</summary>
  <p>{told.sessions}</p>
  <p>{told.phrase} <code lang="en" translate="no">{demo.phrase}</code></p>
</details>

<style>
  .heading { justify-content: space-between; margin-top: 1.5rem; }
  h2 { margin: 0; }
  li :global(.actions) { display: grid; margin: 0 0 0.6rem; }
  .button { justify-content: center; text-align: center; }
</style>
