<!-- Asks for the restrictions that replace an earlier denial of a salted name. The sentences are read from what she signs. -->
<script lang="ts">
  import { equal } from '../core/bytes'
  import { pack } from '../core/codec'
  import { type Conversion } from '../core/effects'
  import { readRestriction } from '../core/restrictions'
  import { NEVER_MS, type Row, capped } from '../core/rows'
  import { shown, words } from '../words'
  import { type ConsentNames } from './consent-names.svelte'
  import { consentWords } from './consent-words'
  import { type Patient } from './patient.svelte'
  import Preview from './Preview.svelte'
  import { consentOf, signConsents } from './restricting'
  import Unlock from './Unlock.svelte'

  const { names, patient, conversion }: { names: ConsentNames; patient: Patient; conversion: Conversion } = $props()
  const told = consentWords.again
  const { consent, operations } = $derived(conversion)
  const earlier = $derived(consentOf(patient, consent))

  /** Only the earlier consent's own period and condition may come back, because this device has proven those. */
  function isLikeEarlier([, , , , fromMs, toMs, , , , , condition]: Row): boolean {
    const own = earlier?.condition
    const hasOwnCondition = condition === null || (own !== undefined && equal(pack(condition!), pack([own.template.name, own.values])))
    return earlier !== undefined && capped(fromMs) <= earlier.fromMs && capped(toMs) === earlier.toMs && hasOwnCondition
  }
</script>

<section class="card">
  <h2>{told.title}</h2>
  <p class="note warning">{told.lead(patient.house.name)}</p>
  {#if earlier && operations.length && operations.every(isLikeEarlier)}
    {#each operations as one, at (at)}<p class="sentence">{names.restriction(patient, readRestriction(one), one[10] ? earlier.condition : null)}</p>{/each}
    <p class="note">{earlier.toMs < NEVER_MS ? words.may.until(shown.moment(earlier.toMs)) : words.may.endless}. {consentWords.restrict.public}</p>
    <Preview {names} patients={[patient]} kind="convert" draftOf={() => ({ operations })}>
      {#snippet children(choicesAt)}
        <Unlock action={told.action} isFolded use={() => signConsents(patient, [...operations, ...choicesAt(patient).operations])} />
      {/snippet}
    </Preview>
  {:else}
    <p>{names.denial(patient, consent)} {told.unknown}</p>
  {/if}
</section>
