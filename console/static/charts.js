// Draws each element with data-chart (see package widget) with uPlot.
"use strict";
(() => {
  const short = (x) => Number(x.toPrecision(3)).toLocaleString("en-US", { maximumFractionDigits: 3 });
  function scaled(x, units) {
    let i = 0;
    for (; x >= 1000 && i < units.length - 1; i++) x /= 1000;
    return short(x) + units[i];
  }
  const bytes = (x) => scaled(x, [" B", " kB", " MB", " GB", " TB", " PB"]);
  const count = (x) => scaled(x, ["", " k", " M", " G"]);
  const formats = {
    bytes,
    "bytes/s": (x) => bytes(x) + "/s",
    number: (x) => x.toLocaleString("en-US", { notation: "compact", maximumSignificantDigits: 4 }),
    records: count,
    "records/s": (x) => count(x) + "/s",
    seconds: (x) => (x < 1 && x > 0 ? short(x * 1000) + " ms" : short(x) + " s"),
  };
  const clock = (seconds, length) => new Date(seconds * 1000).toISOString().slice(11, 11 + length);
  const date = (seconds, gap) => new Date(seconds * 1000).toISOString().slice(0, gap < 60 ? 19 : gap < 86400 ? 16 : 10).replace("T", " ");
  const height = 160;
  let plots = [];

  function draw(element) {
    // The result of a query has its own times, in at. A history has first and step.
    const { at, first, step, unit, lines } = JSON.parse(element.dataset.chart);
    const style = getComputedStyle(element);
    const colour = (name) => style.getPropertyValue("--" + name).trim();
    // The chart begins at the first value, so that a young broker fills it, too.
    const firsts = lines.map((line) => line.values.findIndex((v) => v !== null)).filter((i) => i >= 0);
    const from = at ? 0 : Math.min(lines[0].values.length - 13, ...firsts);
    const times = at ?? lines[0].values.map((_, i) => first + i * step).slice(from);
    const axis = { stroke: colour("muted"), font: "11px " + style.fontFamily, ticks: { show: false }, grid: { stroke: colour("line-soft"), width: 1 } };
    const newest = (u, series) => u.data[series].findLast((v) => v !== null);
    return new uPlot({
      width: element.clientWidth - 16,
      height,
      padding: [12, at ? 60 : 24, 0, 0],
      tzDate: (seconds) => uPlot.tzDate(new Date(seconds * 1000), "Etc/UTC"),
      cursor: { y: false, drag: { x: false } },
      scales: { y: { range: (u, min, max) => [Math.min(min * 1.1, 0), max > 0 ? max * 1.1 : 1] } },
      axes: [
        { ...axis, size: 26, space: at ? 130 : 90, grid: { show: false }, values: (u, ticks, i, space, gap) => ticks.map((t) => (at ? date(t, gap) : clock(t, gap < 60 ? 8 : 5))) },
        { ...axis, size: 70, space: 24, values: (u, ticks) => ticks.map(formats[unit]) },
      ],
      series: [
        { label: "UTC", value: (u, t) => (at ? date(t ?? newest(u, 0), 1) : clock(t ?? newest(u, 0), 8)) },
        ...lines.map((line, i) => ({
          label: line.label,
          stroke: colour(line.colour),
          fill: i === 0 && (!at || lines.length === 1) ? colour(line.colour) + "14" : undefined,
          dash: i === 0 || (at && i < 3) ? undefined : [5, 3],
          width: 1.6,
          points: { show: false, filter: alone },
          value(u, v, series, index) {
            const shown = index === null ? u.data[series].at(-1) : v;
            return shown == null ? "–" : formats[unit](shown);
          },
        })),
      ],
    }, [times, ...lines.map((line) => line.values.slice(from))], element);
  }

  // A value between two gaps has no line, so it gets a point.
  function alone(u, series) {
    const values = u.data[series];
    return [...values.keys()].filter((i) => values[i] !== null && values[i - 1] == null && values[i + 1] == null);
  }

  function drawAll() {
    for (const plot of plots) plot.destroy();
    plots = [...document.querySelectorAll("[data-chart]")].map(draw);
  }

  drawAll();
  document.addEventListener("htmx:afterSwap", drawAll);
  document.addEventListener("theme", drawAll);
  addEventListener("resize", drawAll);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", drawAll);
})();
