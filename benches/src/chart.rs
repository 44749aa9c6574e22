//! The summary as an SVG bar chart: Leasehold's speed relative to each baseline.

use crate::figures::{LEASEHOLD, Metric, Table};

const ROW: usize = 40;
const TOP: usize = 70;
/// Where a bar begins: as fast as the baseline.
const PARITY: f64 = 540.0;
/// The length of a bar for twice the speed.
const DOUBLING: f64 = 70.0;

pub(crate) fn svg(tables: &[Table]) -> String {
    let bottom = TOP + ROW * tables.len();
    let grid = [0.25, 0.5, 1.0, 2.0, 4.0, 8.0].map(|speed| {
        format!(
            r##"<path d="M{x} {TOP}V{bottom}" stroke="#d0d7de"/>
<text x="{x}" y="62" text-anchor="middle" fill="#57606a">{speed}×</text>
"##,
            x = position(speed)
        )
    });
    let bars: String = (TOP..).step_by(ROW).zip(tables).map(bar).collect();
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 840 {height}"
 font-family="sans-serif" font-size="13">
<rect width="840" height="{height}" fill="#fff"/>
<text x="16" y="28" font-size="16">Speed relative to the baseline (right is faster)</text>
{grid}{bars}</svg>
"##,
        height = bottom + 12,
        grid = grid.concat(),
    )
}

/// The median as a bar, and the range of the rounds as a line.
fn bar((y, table): (usize, &Table)) -> String {
    let ratio = table.ratio(LEASEHOLD);
    let [from, speed, to] = [ratio.min, ratio.median, ratio.max].map(|it| match table.metric {
        Metric::Throughput => it,
        Metric::P50 | Metric::P99 => it.recip(),
    });
    format!(
        r##"<g transform="translate(0 {y})">
<text x="16" y="17">{}</text>
<text x="16" y="32" font-size="11" fill="#57606a">{} against {}</text>
<path d="M{PARITY} 20H{}" stroke="{}" stroke-width="20"/>
<path d="M{} 20H{}" stroke="#24292f"/>
<text x="824" y="24" text-anchor="end">{speed:.2}×</text>
</g>
"##,
        table.title.replace('`', ""),
        table.metric.name(),
        table.baseline().replace('`', ""),
        position(speed),
        if speed < 1.0 { "#e69f00" } else { "#56b4e9" },
        position(from),
        position(to),
    )
}

fn position(speed: f64) -> f64 {
    (PARITY + DOUBLING * speed.log2().clamp(-2.3, 3.3)).round()
}
