//! Numbers and Markdown tables.

/// Small numbers have more decimals.
pub fn number(value: f64) -> String {
    match value {
        ..10.0 => format!("{value:.2}"),
        10.0..100.0 => format!("{value:.1}"),
        _ => integer(value.round() as u64),
    }
}

pub fn integer(value: u64) -> String {
    match value {
        ..1_000 => value.to_string(),
        _ => format!("{},{:03}", integer(value / 1_000), value % 1_000),
    }
}

/// A table with columns of text, and then columns of figures. It is also aligned in a terminal.
pub fn table(texts: &[&str], figures: &[&str], mut lines: Vec<Vec<String>>) -> String {
    lines.insert(0, texts.iter().chain(figures).map(ToString::to_string).collect());
    let mut rule = Vec::new();
    for column in 0..texts.len() + figures.len() {
        let is_text = column < texts.len();
        let width = lines.iter().map(|line| line[column].chars().count()).max().unwrap_or_default();
        for cell in lines.iter_mut().map(|line| &mut line[column]) {
            *cell = if is_text { format!(" {cell:<width$} ") } else { format!(" {cell:>width$} ") };
        }
        rule.push("-".repeat(width + 1) + if is_text { "-" } else { ":" });
    }
    lines.insert(1, rule);
    lines.iter().map(|cells| format!("|{}|", cells.join("|"))).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_decimals_or_separators() {
        assert_eq!([0.126, 12.34, 999.6, 1_020_003.0].map(number), ["0.13", "12.3", "1,000", "1,020,003"]);
    }
}
