// Shows the values of a chart at the time under the pointer.
"use strict";

/** @typedef {[x: number, ms: number, text: string]} ChartPoint `x` is a percentage of the chart's width. */

const TOOLTIP_GAP_PX = 12;
// Both are outside of the chart, which a refresh replaces.
const chartTooltip = Object.assign(document.createElement("div"), { className: "chart-tooltip", role: "tooltip" });
const chartCursor = Object.assign(document.createElement("div"), { className: "chart-cursor" });

function hideChartValues() {
  chartTooltip.remove();
  chartCursor.remove();
}

/** @param {PointerEvent} event */
function showChartValues({ target, clientX }) {
  const plot = target instanceof Element ? target.closest(".chart > svg") : null;
  const series = [...(plot?.parentElement?.querySelectorAll("[data-points]") ?? [])].map((legend) => ({
    legend,
    points: /** @type {ChartPoint[]} */ (JSON.parse(legend.getAttribute("data-points") ?? "[]")),
  }));
  const all = series.flatMap(({ points }) => points);
  if (!plot || all.length === 0) return hideChartValues();

  const box = plot.getBoundingClientRect();
  const wanted = ((clientX - box.left) * 100) / box.width;
  const [x, ms] = all.reduce((best, one) => (Math.abs(one[0] - wanted) < Math.abs(best[0] - wanted) ? one : best));
  chartTooltip.replaceChildren(localText(new Date(ms)).slice(-12, -4));
  for (const { legend, points } of series) {
    const line = Object.assign(document.createElement("span"), { className: legend.className });
    const textContent = points.find((point) => point[1] === ms)?.[2] ?? "no data";
    line.append(legend.firstChild?.cloneNode(true) ?? "", Object.assign(document.createElement("strong"), { textContent }));
    chartTooltip.append(line);
  }
  document.body.append(chartCursor, chartTooltip);
  const left = box.left + (x * box.width) / 100;
  const width = chartTooltip.offsetWidth;
  const beside = x > 50 ? left - width - TOOLTIP_GAP_PX : left + TOOLTIP_GAP_PX;
  const top = `${box.top + scrollY}px`;
  Object.assign(chartCursor.style, { left: `${left}px`, top, height: `${box.height}px` });
  Object.assign(chartTooltip.style, { left: `${Math.max(0, Math.min(beside, innerWidth - width))}px`, top });
}

document.addEventListener("pointermove", showChartValues);
document.addEventListener("pointerdown", showChartValues);
addEventListener("resize", hideChartValues);
