<!-- Names the records of one log entry's vault accesses. The names are health data, so this needs an unlock and stores none of them. -->
<script lang="ts">
  import { type Entry, entriesOf, newestFirst, resourceOf } from '../clinical/entries'
  import { dateText } from '../clinical/fhir'
  import { SECTIONS, sectionOf } from '../clinical/sections'
  import { fromVault, recordKey } from '../clinical/source'
  import { type Wallet } from '../core/keyring'
  import { type Line } from '../core/log'
  import { fetchScope } from '../core/scopes'
  import { words } from '../words'
  import { openChart } from './chart'
  import { type Patient } from './patient.svelte'
  import { vaultSource } from './sources'
  import Unlock from './Unlock.svelte'
  import { chartWords } from '../clinical/words'

  const { patient, lines }: { patient: Patient; lines: Line[] } = $props()
  const UNFOLDED_MAX = 20
  /** Null if the vault has no list. */
  let found = $state.raw<{ entries: Entry[]; total: number } | null>()
  let isPartial = $state(false)

  async function describe(wallet: Wallet, keys: Set<string>): Promise<Entry[]> {
    const chart = await openChart(patient, wallet)
    const listed = chart.listed.filter((one) => keys.has(recordKey(one.batch, one.index)))
    const sections = new Map(listed.map((one) => [recordKey(one.batch, one.index), sectionOf(one.resourceClass, one.type)]))
    const source = vaultSource(patient, wallet, () => {})
    const records = (await (await chart.fetch(listed))(listed)).map(fromVault)
    const loaded = records.map((record) => ({ record, source, section: sections.get(record.key)!, resource: resourceOf(record) }))
    return entriesOf(loaded).sort(newestFirst)
  }

  async function use(wallet: Wallet) {
    const [keys, asked] = [new Set<string>(), lines]
    isPartial = false
    await patient.ledger.atVault(patient.persona, async (vault) => {
      for (const line of asked) {
        const refs = await fetchScope(vault, patient.persona.did, line)
        isPartial ||= !refs
        for (const ref of refs ?? []) keys.add(recordKey(...ref))
      }
    })
    found = isPartial && !keys.size ? null : { entries: await describe(wallet, keys), total: keys.size }
  }
</script>

{#if found}
  {@const bySection = Map.groupBy(found.entries, (one) => one.section)}
  {@const missing = found.total - found.entries.length}
  <p class="note {missing || isPartial ? 'warning' : 'success'}" role="status">{isPartial ? words.entry.partList : missing ? words.entry.unnamed(words.count(missing)) : words.leases.proven}</p>
  {#each SECTIONS.filter((one) => bySection.has(one)) as section (section)}
    {@const entries = bySection.get(section)!}
    <details open={found.total <= UNFOLDED_MAX}>
      <summary>{chartWords.sections[section]} ({entries.length})</summary>
      {#each entries as entry (entry.record.key)}
        <p>{entry.title} <span class="soft small">{[entry.date && dateText(entry.date), !entry.isCurrent && entry.badges[0]?.text].filter(Boolean).join(' · ')}</span></p>
      {/each}
    </details>
  {/each}
{:else if found === null}
  <p class="note" role="status">{words.entry.noList}</p>
{:else}
  <Unlock action={words.entry.show} tone="plain" {use} />
{/if}

<style>
  details { margin-left: 1rem; overflow-wrap: anywhere; }
</style>
