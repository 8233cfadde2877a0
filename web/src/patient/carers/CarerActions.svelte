<!-- The permissions and restrictions that carers have signed. The access log itself has only requests for records. -->
<script lang="ts">
  import { hex } from '../../core/bytes'
  import { shown, words } from '../../words'
  import At from '../At.svelte'
  import { consentWords } from '../consent-words'
  import { type Person } from '../person.svelte'
  import { listedAs } from '../restricting'
  import { carerName } from '../sentences'

  const { person }: { person: Person } = $props()
  const told = consentWords.carers
  const signed = $derived(
    person.permissions.filter(
      ({ patient, permission: one }) => one.isByProxy && !one.isPaper && listedAs(patient, one) === one,
    ),
  )
</script>

<h2>{told.actions}</h2>
<ul class="cards">
  {#each signed as { patient, permission } (hex(permission.consent))}
    <li>
      <h3>{carerName(patient.view, permission.signer)} <At {person} {patient} /></h3>
      <p>
        {permission.isDenial ? told.restricted : told.allowed(shown.moment(permission.fromMs))}
        <a href="#may">{words.allow.whom}</a>
      </p>
    </li>
  {/each}
</ul>
