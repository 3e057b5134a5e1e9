// A time series chart. Its legend shows the latest values, or those under the pointer.

import { systemScheme, theme } from "../theme.js";
import uPlot from "../vendor/uplot.js";
import { rate, time } from "./format.js";
import { html, useLayoutEffect, useRef, useState } from "./preact.js";
import { useStore } from "./store.js";

const HEIGHT = 160;
/** Points that are further apart than this many intervals are not joined, so that missing data stays visible. */
const GAP_INTERVALS = 3;
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 2 });
const MINUTES = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit" });

/** @typedef {{ title: string, points: Record<string, number>[], series: [field: string, label: string][], intervalMs: number, spanMs: number }} Props */

/** @param {Props} props */
export function Chart({ title, points, series, intervalMs, spanMs }) {
  const holder = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | null} */ (null));
  const [hovered, setHovered] = useState(/** @type {number | null} */ (null));
  const appearance = [useStore(theme), useStore(systemScheme), spanMs];
  const rows = points.flatMap((point, index) => {
    const afterGap = index > 0 && point.at - points[index - 1].at > GAP_INTERVALS * intervalMs;
    return afterGap ? [{ at: point.at - intervalMs }, point] : [point];
  });
  const data = [rows.map(({ at }) => at), ...series.map(([field]) => rows.map((/** @type {Values} */ row) => row[field] ?? null))];

  useLayoutEffect(() => {
    const element = holder.current;
    if (!element) return;
    const chart = (plot.current = new uPlot(options(element, series.length, spanMs, setHovered), data, element));
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, appearance);
  useLayoutEffect(() => plot.current?.setData(data), [points]);

  const shown = hovered ?? rows.length - 1;
  return html`
    <section class="card chart">
      <div class="card-head">
        <h2>${title}</h2>
        <p class="legend">
          ${hovered !== null && html`<span>${time(data[0][shown])}</span>`}
          ${series.map(([, label], index) => html`<span class="series-${index}">${label} <b>${rate(data[index + 1][shown])}</b></span>`)}
        </p>
      </div>
      <div class="plot" ref=${holder} role="img" aria-label="Chart: ${title}" />
    </section>`;
}

/**
 * @param {HTMLElement} element
 * @param {number} seriesCount
 * @param {number} spanMs
 * @param {(index: number | null) => void} onHover
 */
function options(element, seriesCount, spanMs, onHover) {
  // A canvas cannot use CSS variables or light-dark(), so they are resolved through the element.
  const colour = (/** @type {string} */ name) => {
    element.style.color = `var(--${name})`;
    return getComputedStyle(element).color;
  };
  const axis = { stroke: colour("soft"), font: `11px ${getComputedStyle(element).fontFamily}`, ticks: { show: false } };
  /** @type {(format: (value: number) => string) => (plot: uPlot, ticks: number[]) => string[]} */
  const labels = (format) => (_, ticks) => ticks.map(format);
  /** @type {(range: (max: number | null) => number[]) => (plot: uPlot, min: number, max: number | null) => number[]} */
  const upTo = (range) => (_plot, _min, max) => range(max);
  return {
    width: element.clientWidth,
    height: HEIGHT,
    ms: 1,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    scales: {
      x: { range: upTo((max) => [(max ?? Date.now()) - spanMs, max ?? Date.now()]) },
      y: { range: upTo((max) => [0, Math.max(1, (max ?? 0) * 1.15)]) },
    },
    axes: [
      { ...axis, size: 26, space: 64, grid: { show: false }, incrs: [1, 2, 5, 10, 15, 30].map((minutes) => minutes * 60_000), values: labels(MINUTES.format) },
      { ...axis, size: 44, grid: { stroke: colour("line"), width: 1 }, values: labels(COMPACT.format) },
    ],
    series: [{}, ...Array.from({ length: seriesCount }, (_, index) => {
      const stroke = colour(`series-${index}`);
      // The second series is dashed, so that colour is not the only difference.
      return { stroke, width: 2, points: { show: false }, ...(index ? { dash: [6, 3] } : { fill: stroke.replace("rgb(", "rgba(").replace(")", ", 0.08)") }) };
    })],
    hooks: { setCursor: [(/** @type {uPlot} */ plot) => onHover(plot.cursor.idx ?? null)] },
  };
}
