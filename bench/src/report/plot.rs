//! Bar charts and line charts as SVG, with a short source, and readable on light and dark backgrounds.

use std::fmt::Write as _;

/// One bar of a panel.
#[derive(Debug, Clone, PartialEq)]
pub struct Bar {
    /// The value that its length shows.
    pub value: f64,
    /// The lowest and the highest round.
    pub range: (f64, f64),
    /// The formatted value, printed after the bar.
    pub shown: String,
}

/// A column of bars with a common axis.
#[derive(Debug, Clone, PartialEq)]
pub struct Panel {
    /// The title above the bars, with the unit.
    pub title: String,
    /// The bars by row. A row without a value has none.
    pub bars: Vec<Option<Bar>>,
}

/// A value for each second.
#[derive(Debug, Clone, PartialEq)]
pub struct Curve {
    /// The title above the curve, with the unit.
    pub title: String,
    pub values: Vec<f64>,
    /// The name and the value of a horizontal line.
    pub reference: (String, f64),
}

/// The width and the height of the area of a curve.
const CURVE_SIZE: (f64, f64) = (340.0, 200.0);
const AXIS_WIDTH: f64 = 50.0;
const NAME_COLUMN_WIDTH: f64 = 122.0;
const PANEL_WIDTH: f64 = 246.0;
/// Leaves room for the number after the longest bar.
const MAX_BAR_WIDTH: f64 = 168.0;
const ROW_HEIGHT: f64 = 24.0;
const HEADER_HEIGHT: f64 = 62.0;

/// Draws panels side by side, with the same rows. Rows whose name starts with `highlighted` have
/// another color.
pub fn bars(title: &str, rows: &[&str], highlighted: &str, panels: &[Panel]) -> String {
    let width = NAME_COLUMN_WIDTH + PANEL_WIDTH * panels.len() as f64;
    let bottom = HEADER_HEIGHT + ROW_HEIGHT * rows.len() as f64;
    let mut svg = begin(title, width, bottom + 28.0);
    for (row, name) in rows.iter().enumerate() {
        put_text(&mut svg, NAME_COLUMN_WIDTH - 10.0, row_center(row) + 4.0, "name", name);
    }
    for (number, panel) in panels.iter().enumerate() {
        let left = NAME_COLUMN_WIDTH + PANEL_WIDTH * number as f64;
        draw(&mut svg, left, bottom, panel, rows, highlighted);
    }
    svg + "</svg>\n"
}

/// Draws curves side by side. `marks` are the seconds at which something happened, with its name.
pub fn curves(title: &str, marks: &[(usize, String)], curves: &[Curve]) -> String {
    let ((width, height), bottom) = (CURVE_SIZE, HEADER_HEIGHT + CURVE_SIZE.1);
    let mut svg = begin(title, (AXIS_WIDTH + width) * curves.len() as f64 + 20.0, bottom + 40.0);
    for (number, Curve { title, values, reference: (name, reference) }) in curves.iter().enumerate() {
        let left = AXIS_WIDTH + (AXIS_WIDTH + width) * number as f64;
        let max = values.iter().copied().fold(*reference, f64::max) * 1.1;
        let x = |second: usize| left + width * second as f64 / values.len() as f64;
        let y = |value: f64| bottom - height * value / max;
        put_text(&mut svg, left, HEADER_HEIGHT - 16.0, "panel", title);
        let step = tick_distance(max);
        for tick in (0..=(max / step) as usize).map(|tick| tick as f64 * step) {
            let _ = writeln!(svg, "<path d=\"M{left:.1} {:.1}h{width}\" class=\"grid\"/>", y(tick));
            put_text(&mut svg, left - 6.0, y(tick) + 4.0, "name", &tick_label(tick));
        }
        for (second, name) in marks {
            let _ = writeln!(svg, "<path d=\"M{:.1} {HEADER_HEIGHT}V{bottom}\" class=\"grid\"/>", x(*second));
            put_text(&mut svg, x(*second), bottom + 14.0, "tick", &format!("{second} s"));
            put_text(&mut svg, x(*second), bottom + 28.0, "tick", name);
        }
        put_text(&mut svg, x(values.len()), bottom + 14.0, "tick", &format!("{} s", values.len()));
        let _ = writeln!(svg, "<path d=\"M{left:.1} {:.1}h{width}\" class=\"range\"/>", y(*reference));
        put_text(&mut svg, left + 4.0, y(*reference) - 5.0, "reference", name);
        let points =
            values.iter().enumerate().map(|(second, value)| format!("{:.1},{:.1}", x(second), y(*value)));
        let points = points.collect::<Vec<_>>().join(" ");
        let _ = writeln!(
            svg,
            "<polyline points=\"{points}\" fill=\"none\" stroke=\"#2f7de1\" stroke-width=\"2\"/>"
        );
    }
    svg + "</svg>\n"
}

fn begin(title: &str, width: f64, height: f64) -> String {
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width:.0} {height:.0}\" width=\"{width:.0}\" \
         height=\"{height:.0}\" role=\"img\" aria-label=\"{title}\">\n{STYLE}",
        title = escaped(title)
    );
    put_text(&mut svg, 0.0, 16.0, "title", title);
    svg
}

fn put_text(svg: &mut String, x: f64, y: f64, class: &str, text: &str) {
    // Writing to a string cannot fail.
    let _ = writeln!(svg, "<text x=\"{x:.1}\" y=\"{y:.1}\" class=\"{class}\">{}</text>", escaped(text));
}

/// The default greys are readable on white and on black, for viewers without support for color
/// schemes.
const STYLE: &str = "<style>
text { font: 12px system-ui, sans-serif; fill: #76808a }
.title { font-size: 14px; font-weight: 600 }
.panel { font-weight: 600 }
.name { text-anchor: end }
.tick { font-size: 10px; text-anchor: middle }
.grid { stroke: #808890; stroke-opacity: .35 }
.range { stroke: #76808a; stroke-width: 1.5 }
.bar { fill: #9aa4ae }
.ours { fill: #2f7de1 }
@media (prefers-color-scheme: dark) { text { fill: #a8b1bb } .range { stroke: #d0d7de } .bar { fill: #6b7680 } }
</style>
";

fn draw(svg: &mut String, left: f64, bottom: f64, panel: &Panel, rows: &[&str], highlighted: &str) {
    let max = panel.bars.iter().flatten().map(|bar| bar.value.max(bar.range.1)).fold(0.0, f64::max);
    let step = tick_distance(max);
    let length = |value: f64| if max > 0.0 { value / max * MAX_BAR_WIDTH } else { 0.0 };
    let _ = writeln!(
        svg,
        "<text x=\"{left:.1}\" y=\"{:.1}\" class=\"panel\">{}</text>",
        HEADER_HEIGHT - 16.0,
        escaped(&panel.title)
    );
    let mut tick = 0.0;
    while tick <= max && step > 0.0 {
        let x = left + length(tick);
        let _ = writeln!(
            svg,
            "<path d=\"M{x:.1} {:.1}V{bottom:.1}\" class=\"grid\"/><text x=\"{x:.1}\" y=\"{:.1}\" class=\"tick\">{}</text>",
            HEADER_HEIGHT - 4.0,
            bottom + 14.0,
            tick_label(tick)
        );
        tick += step;
    }
    for (row, (bar, name)) in panel.bars.iter().zip(rows).enumerate() {
        let Some(bar) = bar else { continue };
        let class = if name.starts_with(highlighted) { "bar ours" } else { "bar" };
        let (y, middle) = (row_center(row) - 7.0, row_center(row));
        let (low, high) = (left + length(bar.range.0), left + length(bar.range.1));
        let _ = writeln!(
            svg,
            "<rect x=\"{left:.1}\" y=\"{y:.1}\" width=\"{:.1}\" height=\"14\" class=\"{class}\"/>",
            length(bar.value).max(1.0)
        );
        if high - low >= 1.0 {
            let _ = writeln!(svg, "<path d=\"M{low:.1} {middle:.1}H{high:.1}\" class=\"range\"/>");
        }
        let end = high.max(left + length(bar.value)) + 5.0;
        let _ =
            writeln!(svg, "<text x=\"{end:.1}\" y=\"{:.1}\">{}</text>", middle + 4.0, escaped(&bar.shown));
    }
}

fn row_center(row: usize) -> f64 {
    HEADER_HEIGHT + ROW_HEIGHT * (row as f64 + 0.5)
}

/// The distance between ticks: a round number that fits two to five times.
fn tick_distance(max: f64) -> f64 {
    if max <= 0.0 || !max.is_finite() {
        return 0.0;
    }
    let power = 10f64.powf((max / 2.0).log10().floor());
    [5.0, 2.0, 1.0].into_iter().map(|times| times * power).find(|step| max / step >= 2.0).unwrap_or(power)
}

fn tick_label(value: f64) -> String {
    match value {
        value if value >= 1e6 => format!("{}M", value / 1e6),
        value if value >= 1e3 => format!("{}k", value / 1e3),
        // Round, because the ticks are sums of floating-point numbers.
        value => format!("{}", (value * 1e3).round() / 1e3),
    }
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_has_two_to_five_round_steps() {
        for (most, wanted) in [(100.0, 50.0), (99.0, 20.0), (9_400.0, 2_000.0), (1.3, 0.5), (0.0, 0.0)] {
            assert!((tick_distance(most) - wanted).abs() < 1e-9, "{most}: {}", tick_distance(most));
        }
    }

    #[test]
    fn the_longest_bar_fills_its_panel_and_the_others_keep_their_share() {
        let bar = |value: f64| Some(Bar { value, range: (value, value), shown: format!("{value}") });
        let panel = Panel { title: "a < b".to_owned(), bars: vec![bar(50.0), None, bar(100.0)] };
        let svg = bars("puts", &["Trilith", "none", "etcd"], "Trilith", &[panel]);
        assert!(svg.contains("width=\"84.0\" height=\"14\" class=\"bar ours\""), "{svg}");
        assert!(svg.contains("width=\"168.0\" height=\"14\" class=\"bar\""), "{svg}");
        assert_eq!(svg.matches("<rect").count(), 2);
        assert!(svg.contains("a &lt; b"));
    }
}
