// A line chart over time, with the latest values in its legend.

import { el, render, svg, swatch } from "./dom.js";
import { time } from "./format.js";

const SPAN_MIN_MS = 60_000;
const HEIGHT = 150;
const MARGIN = { top: 10, right: 16, bottom: 24, left: 62 };
/** Samples that are further apart are not connected. */
const GAP_MS = 25_000;

/** The smallest round number that is at least `value`, and whose half is round too. `base` is 1024 for bytes. */
function roundUp(value, base) {
  if (base && value >= base) return roundUp(value / base, base) * base;
  const magnitude = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 3, 4, 6, 8, 10].find((step) => step * magnitude >= value) * magnitude;
}

export class Chart {
  #samples = [];
  /** The x coordinate under the pointer. */
  #pointer = null;

  /** A series is `{ key, label, color, hidesZero }`. `top` is the smallest upper end of the axis. */
  constructor(card, { series, formatValue, formatAxis, top, base }) {
    Object.assign(this, { card, series, formatValue, formatAxis, top, base });
    this.plot = svg("svg", { class: "plot", height: HEIGHT, role: "img" });
    this.plot.onpointermove = (event) => this.#point(event.clientX - this.plot.getBoundingClientRect().left);
    this.plot.onpointerleave = () => this.#point(null);
    card.querySelector("header").after(this.plot);
    new ResizeObserver(() => this.#draw()).observe(card);
  }

  update(samples) {
    this.#samples = samples;
    this.#draw();
  }

  #point(x) {
    this.#pointer = x;
    this.#draw();
  }

  #draw() {
    const [samples, width] = [this.#samples, this.card.clientWidth];
    if (!width) return;
    const end = samples.at(-1)?.time ?? Date.now();
    // The time axis grows until the window is full.
    const span = Math.max(SPAN_MIN_MS, end - (samples[0]?.time ?? end));
    const top = roundUp(Math.max(this.top, ...samples.flatMap((sample) => this.series.map(({ key }) => sample[key] ?? 0))), this.base);
    const [left, right, bottom] = [MARGIN.left, width - MARGIN.right, HEIGHT - MARGIN.bottom];
    const x = (at) => right - ((end - at) / span) * (right - left);
    const y = (value) => bottom - (value / top) * (bottom - MARGIN.top);

    const grid = [0, top / 2, top].flatMap((value) => [
      svg("line", { class: "grid", x1: left, x2: right, y1: y(value), y2: y(value) }),
      svg("text", { x: left - 8, y: y(value) + 4, "text-anchor": "end" }, value ? this.formatAxis(value) : "0"),
    ]);
    const times = [[span, "start"], [span / 2, "middle"], [0, "end"]].map(([ago, anchor]) =>
      svg("text", { x: x(end - ago), y: HEIGHT - 7, "text-anchor": anchor }, time(end - ago)),
    );
    // The first series is drawn last, on top of the others.
    const lines = this.series.toReversed().map(({ key, color, hidesZero }) => {
      // With `hidesZero`, a zero is drawn only next to another value: a red line on the axis would suggest errors.
      const isDrawn = (index) =>
        samples[index]?.[key] != null && (!hidesZero || [-1, 0, 1].some((offset) => samples[index + offset]?.[key]));
      const steps = samples.map((sample, index) => {
        if (!isDrawn(index)) return "";
        const point = `${x(sample.time).toFixed(1)} ${y(sample[key]).toFixed(1)}`;
        // A segment of length zero shows an isolated sample as a dot.
        return isDrawn(index - 1) && sample.time - samples[index - 1].time < GAP_MS ? `L${point}` : `M${point}h0`;
      });
      return svg("path", { class: `line ${color}`, d: steps.join("") });
    });

    const distance = (sample) => Math.abs(x(sample.time) - this.#pointer);
    const picked = this.#pointer !== null && samples.toSorted((a, b) => distance(a) - distance(b))[0];
    const cursor = picked && svg("line", { class: "cursor", x1: x(picked.time), x2: x(picked.time), y1: MARGIN.top, y2: bottom });
    render(this.plot, grid, times, lines, cursor);

    const value = (key) => this.formatValue((picked || samples.at(-1))?.[key]);
    render(
      this.card.querySelector(".legend"),
      picked && el("span", {}, time(picked.time)),
      this.series.map(({ key, label, color }) => el("span", { "data-id": key }, swatch(color), label, el("b", {}, value(key)))),
    );
    this.plot.setAttribute("aria-label", this.series.map(({ key, label }) => `${label}: ${value(key)}`).join(", "));
  }
}
