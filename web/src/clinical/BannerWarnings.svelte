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
  const quotations = $derived(summary.chart.quotations('allergies'))
  const quoted = $derived(quotations.flatMap((one) => one.section?.entries ?? []))
  /** A document's own text is not interpreted, so the banner can only point to it. */
  const hasText = $derived(quotations.some(({ section, hasFailed }) => hasFailed || (section && !section.isResolved)))
  const allergies = $derived([...summary.chart.of('allergies'), ...quoted].filter((one) => one.isCurrent))
  const present = $derived(allergies.filter((one) => !one.isNegation).sort(dangerousFirst))
  const titlesOf = (entries: typeof allergies) => [...new Set(entries.map(attributedTitle))]

  /** The count and the doubt come before the names, because a narrow screen cuts off the end. */
  function lineOf(section: 'allergies' | 'alerts', names: string[], denials: string[] = []): string {
    const [label, { emptiness }] = [told.banner[section], completenessOf(summary.chart, section)]
    const isNone = emptiness === 'noneRecorded' || emptiness === 'noneVisible'
    const pointer = section === 'allergies' && hasText ? told.banner.document : ''
    const doubt = isNone ? pointer : told.banner.others
    if (names.length) return `${label} (${names.length})${doubt && `, ${doubt}`}: ${names.join('; ')}`
    if (emptiness === 'loading') return `${label}: ${told.empty.loading}`
    if (pointer) return `${label}: ${pointer}`
    if (denials.length) return `${label}${doubt && `, ${doubt}`}: ${denials.join('; ')}`
    return `${label}: ${isNone ? told.banner[emptiness] : told.banner.unknown}`
  }

  const { warnings } = $derived(alertsOf(summary.chart.entries))
  const allergyTone = $derived(present.some(isDangerous) ? 'danger' : present.length || hasText ? 'warning' : '')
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
