/** Draw curves with Chart.js. This module is loaded only when a chart has something to draw. */

import { Chart, type Plugin, Legend, LineController, LineElement, LinearScale, PointElement, Tooltip } from 'chart.js'
import type { Line } from './series'

Chart.register(Legend, LineController, LineElement, LinearScale, PointElement, Tooltip)
const DAY_MS = 86_400_000

/** Shade the reference range behind a curve. */
const bandOf = ({ low, high }: NonNullable<Line['limits']>, colour: string): Plugin<'line'> => ({
  id: 'band',
  beforeDatasetsDraw({ ctx, chartArea: area, scales: { y } }) {
    const [top, bottom] = [high === undefined ? area.top : y!.getPixelForValue(high), low === undefined ? area.bottom : y!.getPixelForValue(low)]
    ctx.save()
    Object.assign(ctx, { fillStyle: colour, globalAlpha: 0.14 })
    ctx.fillRect(area.left, top, area.width, bottom - top)
    ctx.restore()
  },
})

/** A `spark` line has no axes. Returns the function that removes the drawing. */
export function plot(canvas: HTMLCanvasElement, lines: Line[], size: 'spark' | 'full', locale: string): () => void {
  const style = getComputedStyle(canvas)
  const [soft, grid, ...colours] = ['--soft', '--line', '--proven', '--info', '--warn'].map((name) => style.getPropertyValue(name))
  const [min, max] = [Math.min(...lines.map((one) => one.data[0]!.x)), Math.max(...lines.map((one) => one.data.at(-1)!.x))]
  const days = (max - min) / DAY_MS
  const tick = new Intl.DateTimeFormat(locale, days > 180 ? { month: 'short', year: 'numeric' } : { day: 'numeric', month: 'short', ...(days < 3 && { hour: '2-digit', minute: '2-digit', timeZoneName: 'short' }) })
  const display = size === 'full'
  const limits = display && lines.length === 1 ? lines[0]!.limits : undefined
  const edges = [limits?.low, limits?.high].filter((one) => one !== undefined)
  Chart.defaults.font = { ...Chart.defaults.font, family: style.fontFamily, size: 13 }
  const chart = new Chart(canvas, {
    type: 'line',
    plugins: limits ? [bandOf(limits, soft!)] : [],
    data: {
      datasets: lines.map(({ label, data }, at) => ({
        label, data, clip: false, borderWidth: data.length > 60 ? 1.25 : 2, borderDash: at % 2 ? [5, 3] : [],
        borderColor: colours[at % colours.length], backgroundColor: colours[at % colours.length],
        pointRadius: data.map((_, place) => (place === data.length - 1 || (display && data.length < 40) ? 2.5 : 0)),
      })),
    },
    options: {
      locale, animation: false, maintainAspectRatio: false, color: soft, layout: { padding: 4 },
      interaction: { mode: 'nearest', axis: 'x', intersect: false },
      scales: {
        x: {
          type: 'linear', display, min, max, grid: { display: false },
          afterBuildTicks: (axis) => (axis.ticks = (days < 3 ? [min, max] : [min, (min + max) / 2, max]).map((value) => ({ value }))),
          ticks: { color: soft, align: 'inner', maxRotation: 0, callback: (ms) => tick.format(Number(ms)) },
        },
        y: { display, ...(limits && { suggestedMin: Math.min(...edges), suggestedMax: Math.max(...edges) }), bounds: display ? 'ticks' : 'data', grid: { color: grid }, border: { display: false }, ticks: { color: soft, maxTicksLimit: 5 } },
      },
      plugins: {
        legend: { display: display && lines.length > 1 && canvas.parentElement!.clientWidth > 420, position: 'bottom', labels: { boxHeight: 0 } },
        tooltip: {
          enabled: display,
          callbacks: {
            title: ([item]) => new Date(item!.parsed.x!).toLocaleDateString(locale, { dateStyle: 'medium' }),
            label: (item) => `${item.dataset.label} ${item.formattedValue} ${lines[item.datasetIndex]!.unit}`,
          },
        },
      },
    },
  })
  return () => chart.destroy()
}
