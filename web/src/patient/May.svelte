<script lang="ts">
  import { type Permission } from '../core/affairs'
  import { equal, hex } from '../core/bytes'
  import { endProxy, revoke } from '../core/operations'
  import { NEVER_MS } from '../core/rows'
  import { saveAs } from '../files'
  import { kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import { extentOf } from './chart'
  import { type Patient } from './patient.svelte'
  import { purposeOf, recordOf, shortId, who } from './sentences'

  const { patient }: { patient: Patient } = $props()
  const told = words.may
  const { view } = $derived(patient)

  /** By the ledger's time: a wrong clock must not hide the button. */
  const isOpen = (one: Permission) => !one.isRevoked && !one.isUsedUp && one.toMs > view.provenMs
  /** Of a merged record that the patient has not claimed, only a plain paper consent can be ended. */
  const mayEnd = (one: Permission) => !recordOf(view, one.pid) || view.claimed?.some((pid) => equal(pid, one.pid)) || (!one.isDenial && !one.hasExceptions)
  const until = (ms: number) => (ms < NEVER_MS ? told.until(shown.moment(ms)) : told.endless)
  const users = (one: Permission) => view.lines.filter((line) => line.decision === 0 && line.consent && equal(line.consent, one.consent)).map((line) => who(view, line))
</script>

<Title text={told.title} lead={told.policies[view.policy]} />
<p class="actions"><a href="#allow">{words.allow.title}</a></p>
<p class="actions"><a href="#proxy">{words.proxy.title}</a></p>
{#await Promise.all([kept(`given/${patient.id}`), kept(`shelves/${patient.id}`)]) then [here, shelves]}
  <ul class="cards">
    {#each view.proxies as one (hex(one.person))}
      <li>
        <h2>{told.proxy}</h2>
        <p>{one.powers.map((power) => told.powers[power]).join(' ')}</p>
        <p class="soft">{until(one.toMs)}</p>
        {#if one.isOwnChoice}<Form action={told.stop} work={() => patient.sign(endProxy(view.pid, one.person))} />{/if}
      </li>
    {/each}
    {#each view.permissions as one (hex(one.consent))}
      {@const given = here?.[hex(one.consent)]}
      {@const used = users(one)}
      <li class:over={!isOpen(one)}>
        <h2>{given?.whom ?? (one.isForAnybody ? told.anybody : told.unknown)}</h2>
        <p>{one.isDenial ? told.denial : `${extentOf(one, shelves ?? {})} · ${shown.list(one.purposes.map(purposeOf))}`}</p>
        {#if one.isPaper}<p>{words.history.recorded}{recordOf(view, one.pid)}</p>{:else if recordOf(view, one.pid)}<p>{words.history.duplicate(shortId(one.pid))}</p>{/if}
        {#if used.length}<p>{told.used(shown.list(used))}</p>{/if}
        <p class="soft" aria-live="polite">{one.isRevoked ? told.ended : isOpen(one) ? until(one.toMs) : told.over}</p>
        {#if isOpen(one)}
          {#if one.emergency !== 'policy'}<p>{words.emergency.rules[one.emergency]}</p>{/if}
          {#if mayEnd(one)}<Form action={one.isDenial ? told.lift : told.stop} work={() => patient.sign(revoke(one.consent))} />{/if}
          {#if given}<p class="actions"><button onclick={() => saveAs('permission.json', given.card)}>{words.allow.save}</button></p>{/if}
        {/if}
      </li>
    {/each}
  </ul>
{/await}
