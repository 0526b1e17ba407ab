"""Bar chart of the throughput of each server."""

# Of middle brightness, so that they are read on white and on black.
INK, OURS, THEIRS = "#7a8594", "#3b8eea", "#9aa5b1"
WIDTH, LEFT, RIGHT, BAR, GAP = 860, 230, 90, 18, 6
# What is drawn, and what stands above it.
PANELS = {
    "SET, 50 connections": "SET throughput (ops/s), 50 connections",
    "GET, 50 connections": "GET throughput (ops/s), 50 connections",
}
# What a name does not say by itself.
WHAT = {
    "Redis": "Redis, no persistence",
    "Valkey": "Valkey, no persistence",
    "HA Redis": "HA Redis, may lose writes",
    "HA Redis, safe": "HA Redis, fsync always, WAIT 1",
    "Quorate, lease": "Quorate, lease reads",
    "Quorate, spread": "the same, clients on all nodes",
}


def draw(rates: dict[str, dict[str, float]]) -> str:
    """`rates` are by work and by name."""
    parts = []
    y = 0

    def text(x: float, height: float, words: str, anchor: str = "start", more: str = "") -> None:
        parts.append(f'<text x="{x:.0f}" y="{height}" text-anchor="{anchor}" fill="{INK}"{more}>{words}</text>')

    for work, title in PANELS.items():
        if work not in rates:
            continue
        text(0, y + 18, title, more=' font-weight="bold"')
        y += 30
        most = max(rates[work].values())
        for name, rate in rates[work].items():
            colour = OURS if name.startswith("Quorate") else THEIRS
            width = max(1, rate / most * (WIDTH - LEFT - RIGHT))
            text(LEFT - 10, y + 14, WHAT.get(name, name), "end")
            parts.append(f'<rect x="{LEFT}" y="{y}" width="{width:.0f}" height="{BAR}" fill="{colour}"/>')
            text(LEFT + width + 8, y + 14, f"{rate:,.0f}")
            y += BAR + GAP
        y += 14
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {y}">'
    return "\n".join([head, '<g font-family="sans-serif" font-size="13">', *parts, "</g>", "</svg>", ""])
