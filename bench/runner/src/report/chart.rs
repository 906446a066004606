//! The chart of the README as SVG: a panel for each load, with a bar for each system.

use super::text::number;
use crate::results::{RowResult, Series, Spread};
use crate::row::System;
use crate::table::CHART;

const TITLE: &str =
    "Operations per second: the median and the range of the rounds. Each load has its own scale.";
const LINE_HEIGHT: usize = 20;
const PANEL_WIDTH: usize = 290;
const NAME_WIDTH: f64 = 85.0;
/// Leaves room for the number after the longest bar.
const MAX_BAR_WIDTH: f64 = 130.0;

/// The colours are readable on white and on black.
const STYLE: &str = "<style>
text { font: 12px system-ui, sans-serif; fill: #76808a }
.load { font-weight: 600 }
.trilith { fill: #2f7de1 }
.other { fill: #9aa4ae }
path { stroke: #57606a; stroke-width: 1.5 }
</style>";

/// None if no load of the chart has run.
pub fn draw(results: &[RowResult]) -> Option<String> {
    let mut elements = Vec::new();
    let mut top = 2 * LINE_HEIGHT;
    for names in CHART {
        let panels = names.iter().filter_map(|name| results.iter().find(|result| result.row.name == *name));
        let mut lines = 0;
        for (column, result) in panels.enumerate() {
            elements.push(group(column * PANEL_WIDTH, top, &panel(result)));
            lines = lines.max(result.series.len() + 2);
        }
        top += lines * LINE_HEIGHT;
    }
    if elements.is_empty() {
        return None;
    }
    let width = CHART[0].len() * PANEL_WIDTH;
    let height = top - LINE_HEIGHT;
    Some(format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {width} {height}' \
         width='{width}' height='{height}'>\n\
         {STYLE}\n<text y='14'>{TITLE}</text>\n{}\n</svg>",
        elements.join("\n")
    ))
}

fn panel(result: &RowResult) -> String {
    let name = result.row.name;
    let description = result.row.workload.description;
    let highest = result.series.iter().filter_map(Series::value).map(|value| value.max).fold(1.0, f64::max);
    let mut lines = vec![format!("<text y='11'><tspan class='load'>{name}</tspan>: {description}</text>")];
    for (series, line) in result.series.iter().zip(1..) {
        let label = format!("<text y='11'>{}</text>", series.system);
        lines.push(group(0, line * LINE_HEIGHT, &(label + &bar(series, MAX_BAR_WIDTH / highest))));
    }
    lines.join("\n")
}

fn bar(series: &Series, scale: f64) -> String {
    let Some(Spread { min, median, max }) = series.value() else {
        return format!("<text x='{NAME_WIDTH}' y='11'>failed</text>");
    };
    let class = if series.system == System::Trilith { "trilith" } else { "other" };
    let width = median * scale;
    let low = NAME_WIDTH + min * scale;
    let high = NAME_WIDTH + max * scale;
    format!(
        "<rect x='{NAME_WIDTH}' width='{width:.1}' height='14' class='{class}'/>\
         <path d='M{low:.1} 7H{high:.1}'/><text x='{high:.1}' dx='5' y='11'>{}</text>",
        number(median)
    )
}

fn group(left: usize, top: usize, content: &str) -> String {
    format!("<g transform='translate({left} {top})'>{content}</g>")
}
