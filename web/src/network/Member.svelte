<script lang="ts">
  import Form from '../parts/Form.svelte'
  import { type Member, type Status } from './api.svelte'
  import { type Demo, switchNode } from './demo'
  import { figure } from './format'
  import { networkWords } from './words'

  const { member, vaults, demo, changed }: { member: Member; vaults: Status['vaults']; demo: Demo | null; changed: (demo: Demo) => void } = $props()
  const told = networkWords
  const TONES = { voting: 'success', 'not-voting': 'warning', down: 'danger', unknown: '' }
</script>

<li class="card" class:primary={member.is_primary}>
  <h3>{member.name}</h3>
  <p class="row">
    <span class="badge {TONES[member.state]}">{told.states[member.state]}</span>
    {#if member.is_primary}<span class="badge info">{told.primary}</span>{/if}
  </p>
  <dl class="facts small">
    <dt>{told.height}</dt><dd class="number">{figure(member.height)}</dd>
    <dt>{told.version}</dt><dd>{member.version ?? '–'}</dd>
    {#each vaults as vault, at (at)}<dt>{told.vault}</dt><dd class:late={!vault.is_up}>{vault.is_up ? told.up : told.states.down}</dd>{/each}
  </dl>
  {#if demo}
    {@const action = demo.running.includes(member.name) ? 'stop' : 'start'}
    <div class="switch small"><Form action={told.demo[action]} tone="plain" work={async () => changed(await switchNode(member.name, action))} /></div>
  {/if}
</li>

<style>
  li { display: flex; flex-direction: column; }
  .primary { border-color: var(--info); box-shadow: 0 0 0 1px var(--info); }
  .switch { margin-top: auto; }
</style>
