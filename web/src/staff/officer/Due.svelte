<script lang="ts">
  import { shown } from '../../words'
  import { told } from '../words'

  const { ms, nowMs }: { ms: number; nowMs: number } = $props()
</script>

<p class:late={ms <= nowMs}>{ms <= nowMs ? told.officer.overdue : told.officer.due} {shown.moment(ms)}</p>
