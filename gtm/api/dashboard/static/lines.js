// SPDX-License-Identifier: Apache-2.0
// Line charts, drawn by uPlot. Each series has points [x, y], and a null y is a gap.

import { h } from "/dashboard/dom.js";
import uPlot from "/dashboard/uplot.js";
import { clock, number, table } from "/dashboard/words.js";

const HEIGHT = 170;
const RANGES = { 300: "5 minutes", 900: "15 minutes", 3600: "1 hour", 21600: "6 hours", 86400: "24 hours" };

export const rangeOf = (choice) => Number(choice.range ?? 900);
export const rangePicker = (choice, choose) =>
  h("label", {}, "Time range", h("select", { name: "range", onchange: (event) => choose({ range: event.target.value }) },
    Object.entries(RANGES).map(([value, text]) => h("option", { value, selected: Number(value) === rangeOf(choice) }, `Last ${text}`))));

const themed = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim().replace(/^#(.)(.)(.)$/, "#$1$1$2$2$3$3");
const amount = (value, unit) => (value === null || value === undefined ? "–" : `${number(value)} ${unit}`);

// Draw a dashed line for each mark. A label is left out if it would overlap the one before it.
function drawMarks(plot, marks) {
  const { ctx, bbox } = plot;
  const scale = uPlot.pxRatio;
  ctx.save();
  Object.assign(ctx, { strokeStyle: themed("quiet"), fillStyle: themed("ink"), lineWidth: scale, font: `${11 * scale}px system-ui, sans-serif`, textAlign: "left", textBaseline: "bottom" });
  ctx.setLineDash([3 * scale, 3 * scale]);
  let free = 0;
  for (const { at, label } of marks) {
    const x = plot.valToPos(at, "x", true);
    ctx.beginPath();
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();
    const { width } = ctx.measureText(label);
    const left = Math.min(x - width / 2, ctx.canvas.width - width);
    if (!label || left < free) continue;
    ctx.fillText(label, left, bbox.top - scale);
    free = left + width + 6 * scale;
  }
  ctx.restore();
}

function options(element) {
  const { series, span, unit } = element.spec;
  const axis = { stroke: themed("quiet"), grid: { stroke: themed("line"), width: 1 }, ticks: { show: false } };
  const times = (_plot, ticks, _axis, _space, step) => ticks.map((at) => clock(at).slice(0, step < 60 ? 8 : 5));
  const line = ({ name, colour, wide }) => {
    const stroke = themed(colour) + (wide ? "59" : "");
    // Without a cursor, the legend shows the latest value.
    const value = (plot, y, seriesIndex, index) => amount(index === null ? plot.data[seriesIndex].findLast((sample) => sample !== undefined) : y, unit);
    return { label: name, stroke, width: wide ? 7 : 2, value, points: { show: !span }, paths: span && uPlot.paths.stepped({ align: 1 }) };
  };
  return {
    width: element.clientWidth, height: HEIGHT, padding: [16, 16, 0, 0],
    hooks: { draw: [(plot) => drawMarks(plot, element.spec.marks)] },
    cursor: { y: false, drag: { x: false, y: false }, sync: span && { key: "time", setSeries: false } },
    legend: { markers: { width: 0, fill: (plot, index) => plot.series[index].stroke?.() } },
    scales: { x: { time: Boolean(span), range: (_plot, least, most) => element.spec.span ?? [least, most] }, y: { range: (_plot, _least, most) => [0, Math.max(element.spec.top, 1.05 * (most ?? 0)) || 1] } },
    axes: [{ ...axis, show: Boolean(span), size: 26, space: 80, values: times }, { ...axis, size: 62, values: (_plot, ticks) => ticks.map((y) => amount(y, unit)) }],
    series: [{ label: span ? "Time" : "Number", value: (_plot, x) => (x === null ? "latest" : span ? clock(x) : x + 1) }, ...series.map(line)],
  };
}

class Chart extends HTMLElement {
  connectedCallback() {
    this.watcher = new ResizeObserver(() => this.plot && this.plot.width !== this.clientWidth && this.plot.setSize({ width: this.clientWidth, height: HEIGHT }));
    this.watcher.observe(this);
    this.update(this.spec);
  }

  disconnectedCallback() {
    this.watcher.disconnect();
    this.plot?.destroy();
    this.plot = null;
  }

  // Keep the plot while its series stay the same, so that a refresh does not disturb the cursor.
  update(spec) {
    this.spec = spec;
    const shape = JSON.stringify([spec.label, themed("ink"), spec.series.map(({ name, colour }) => [name, colour])]);
    const data = uPlot.join(spec.series.map(({ points }) => [points.map(([x]) => x), points.map(([, y]) => y)]));
    if (this.plot && shape === this.shape) { this.plot.setData(data); return; }
    this.plot?.destroy();
    Object.assign(this, { shape, plot: new uPlot(options(this), data, this) });
    this.plot.over.setAttribute("role", "img");
    this.plot.over.setAttribute("aria-label", `${spec.label}; the table below has the figures`);
  }
}
customElements.define("gtm-chart", Chart);

// `span` is the time range, as two Unix times. Without it, x counts from 0. `marks` are events, as { at, label }.
export function lines({ series: all, label, unit, top = 0, span = null, marks: allMarks = [] }) {
  const marks = allMarks.filter(({ at }) => span[0] <= at && at <= span[1]).sort((a, b) => a.at - b.at);
  const known = ({ points }) => points.filter(([x, y]) => y !== null && !(x < span?.[0])).map(([, y]) => y);
  const series = all.filter((line) => known(line).length);
  const figures = (line) => [line.name, ...[line.points.at(-1)[1], Math.min(...known(line)), Math.max(...known(line))].map((y) => amount(y, unit))];
  return h("figure", {}, h("figcaption", {}, label), series.length
    ? [Object.assign(h("gtm-chart"), { spec: { series, label, unit, top, span, marks } }),
      h("details", {}, h("summary", {}, "Show as a table"), table(label, ["Series", "Latest", "Lowest", "Highest"], series.map(figures)))]
    : h("p", { class: "quiet" }, "No data in this time range."));
}

export const pointsOf = (history, line, metric, scale = 1) => line.values[metric].map((y, index) => [history.at_s[index], y === null ? null : y * scale]);
export const spanOf = (history) => [history.at_s[0], history.at_s.at(-1)];

// Chart one metric of a history from the API. The series in `before` come first.
export const chart = (history, metric, { scale, colours = (_name, index) => `c${index % 8}`, before = [], ...rest }) =>
  lines({ ...rest, span: spanOf(history), series: [...before, ...history.series.map((line, index) => ({ name: line.name, colour: colours(line.name, index), points: pointsOf(history, line, metric, scale) }))] });
