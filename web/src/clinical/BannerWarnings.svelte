<!-- The banner's lines on allergies and alerts. An empty line says whether there are none, or nobody knows. -->
<script lang="ts">
  import { alertsOf } from './alerts'
  import { completenessOf } from './completeness'
  import { getSummary } from './context'
  import { dangerousFirst, isDangerous } from './entries'
  import { attributedTitle } from './patient-notes'
  import { clinicalWords } from './words'

  const told = clinicalWords
  const summary = getSummary()
  const allergies = $derived(summary.chart.of('allergies').filter((one) => one.isCurrent))
  const present = $derived(allergies.filter((one) => !one.isNegation).sort(dangerousFirst))
  const titlesOf = (entries: typeof allergies) => [...new Set(entries.map(attributedTitle))]

  /** The count and the doubt come before the names, because a narrow screen cuts off the end. */
  function lineOf(section: 'allergies' | 'alerts', names: string[], denials: string[] = []): string {
    const [label, { emptiness }] = [told.banner[section], completenessOf(summary.chart, section)]
    const doubt = emptiness === 'noneRecorded' ? '' : told.banner.others
    if (names.length) return `${label} (${names.length})${doubt && `, ${doubt}`}: ${names.join('; ')}`
    if (emptiness === 'loading') return `${label}: ${told.empty.loading}`
    if (denials.length) return `${label}${doubt && `, ${doubt}`}: ${denials.join('; ')}`
    const isNone = emptiness === 'noneRecorded' || emptiness === 'noneVisible'
    return `${label}: ${isNone ? told.banner[emptiness] : told.banner.unknown}`
  }

  const { warnings } = $derived(alertsOf(summary.chart.entries))
  const allergyTone = $derived(present.some(isDangerous) ? 'danger' : present.length ? 'warning' : '')
</script>

<div>
  <p class="badge {allergyTone}">{lineOf('allergies', titlesOf(present), titlesOf(allergies))}</p>
  <p class="badge" class:danger={warnings.length}>{lineOf('alerts', warnings)}</p>
</div>

<style>
  div {
    display: flex;
    flex: 1 0 100%;
    flex-wrap: wrap;
    gap: 0.2rem 0.4rem;
    min-width: 0;
    margin-top: 0.2rem;
  }
  p {
    display: -webkit-box;
    overflow: hidden;
    overflow-wrap: anywhere;
    -webkit-box-orient: vertical;
    -webkit-line-clamp: 2;
    line-clamp: 2;
  }
  @media print {
    p {
      display: block;
    }
  }
</style>
