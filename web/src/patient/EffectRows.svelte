<!-- Who sees what, and why. With `isChange`, each row also says what they saw before. -->
<script lang="ts">
  import { type Bytes, equal, hex } from '../core/bytes'
  import { type Effect, type Extents, type Sight, joinRoles } from '../core/effects'
  import { shown } from '../words'
  import { type ConsentNames, purposesText } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'

  /** `drafted` has the ids of consents that are not signed yet. */
  interface Props { names: ConsentNames; patient: Patient; rows: readonly Effect[]; isChange?: boolean; drafted?: readonly Bytes[] }

  const { names, patient, rows, isChange = false, drafted = [] }: Props = $props()
  const isNew = (id: Bytes | null) => id !== null && drafted.some((one) => equal(one, id))
  const told = consentWords.row

  function amount([normal, sensitive]: Extents): string {
    if (sensitive === 'none') return { all: told.sees.plain, some: told.sees.somePlain, none: told.sees.nothing }[normal]
    return normal !== 'all' ? told.sees.some : sensitive === 'all' ? told.sees.all : told.sees.plainAndSome
  }

  const seen = ({ extents, otherwise }: Sight) => (amount(extents) === amount(otherwise) ? amount(extents) : told.conditional(amount(extents), amount(otherwise)))

  /** Whether a new permission or restriction is the only change, and the amounts are too coarse to show it. */
  const isSlight = (before: Sight, after: Sight) =>
    (seen(before) === seen(after) || after.extents[0] === 'some') && [...after.through, ...after.limitedBy].some(isNew) && after.through.filter((id) => !isNew(id)).length === before.through.length
</script>

<ul class="effects">
  {#each joinRoles(rows) as { audience, purposes, sight, before }, at (at)}
    <li>
      <p><strong>{names.audience(patient, audience)}</strong></p>
      <p class="soft small">{told.for(purposesText(purposes))}</p>
      {#if before && isSlight(before, sight)}
        <p>{sight.through.some(isNew) ? `${told.plus} ${sight.limitedBy.some(isNew) ? told.thisRestriction : ''}` : told.minus}</p>
      {:else}
        {#if before && seen(before) !== seen(sight)}<p class="soft">{told.before(seen(before))}</p>{/if}
        <p>{(before ? told.after : isChange ? told.same : told.now)(seen(sight))}</p>
        {#if sight.through.length}<p class="soft small">{told.through(shown.list(sight.through.map((id) => (isNew(id) ? told.thisPermission : names.basis(patient, id)))))}</p>{/if}
        {#if sight.limitedBy.some(isNew)}<p class="soft small">{told.thisRestriction}</p>{/if}
        {#each sight.limitedBy.filter((id) => !isNew(id)) as id (hex(id))}<p class="soft small">{consentWords.terms.reason(names.denial(patient, id))}</p>{/each}
      {/if}
    </li>
  {/each}
</ul>

<style>
  ul { list-style: none; }
  li { padding: 0.6rem 0; }
  li + li { border-top: 1px solid var(--line); }
</style>
