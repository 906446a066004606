//! The results of `scaling`, as a table and as a plot.

use bench::report::{
    median,
    metric::thousands,
    plot::{self, Curve},
    table,
};

use super::{STEPS, traffic::Mix};

/// The operations per second in one round.
#[derive(Debug)]
pub struct Round {
    /// The sum of three independent clusters.
    pub independent: f64,
    /// Nine nodes with the best layout by hand.
    pub by_hand: f64,
    /// Nine nodes with the layout that they have reached.
    pub grown: f64,
    pub growth: Growth,
}

/// The results of a growing cluster.
#[derive(Debug)]
pub struct Growth {
    /// The operations in each second.
    pub per_second: Vec<f64>,
    pub partitions: usize,
    /// The partitions that were changed after the cluster should have settled.
    pub changed: usize,
}

/// Medians over the rounds. Ratios are computed within a round, and counts are sums.
pub fn table(results: &[(Mix, Vec<Round>)]) -> String {
    let row = |name: &str, cell: &dyn Fn(&[Round]) -> String| {
        std::iter::once(name.to_owned()).chain(results.iter().map(|(_, rounds)| cell(rounds))).collect()
    };
    let rate = |of: fn(&Round) -> f64| move |rounds: &[Round]| format!("{}/s", thousands(middle(rounds, of)));
    let ratio = |of: fn(&Round) -> f64| {
        move |rounds: &[Round]| {
            let each: Vec<String> = rounds.iter().map(|round| format!("{:.2}", of(round))).collect();
            format!("{:.2} × ({})", middle(rounds, of), each.join(", "))
        }
    };
    let sum = |of: fn(&Round) -> u64| move |rounds: &[Round]| rounds.iter().map(of).sum::<u64>().to_string();
    let rows = [
        std::iter::once("").chain(results.iter().map(|(mix, _)| mix.name())).map(str::to_owned).collect(),
        row("three independent clusters", &rate(|round| round.independent)),
        row("9 nodes, best layout by hand", &rate(|round| round.by_hand)),
        row("grown to 9 nodes", &rate(|round| round.grown)),
        row("beside independent clusters", &ratio(|round| round.grown / round.independent)),
        row("beside the layout by hand", &ratio(|round| round.grown / round.by_hand)),
        row("partitions", &|rounds| middle(rounds, |round| round.growth.partitions as f64).to_string()),
        row("partitions changed afterwards", &sum(|round| round.growth.changed as u64)),
    ];
    table::markdown(&rows).join("\n") + "\n"
}

/// The median of each second, beside the independent clusters.
pub fn plot(results: &[(Mix, Vec<Round>)]) -> String {
    let curve = |(mix, rounds): &(Mix, Vec<Round>)| {
        let seconds = rounds.iter().map(|round| round.growth.per_second.len()).min().unwrap_or(0);
        Curve {
            title: format!("{} per second", mix.name()),
            values: (0..seconds)
                .map(|second| middle(rounds, |round| round.growth.per_second[second]))
                .collect(),
            reference: ("three independent clusters".to_owned(), middle(rounds, |round| round.independent)),
        }
    };
    let steps = STEPS.iter().scan(0, |second, (nodes, seconds)| {
        Some((std::mem::replace(second, *second + seconds), format!("{nodes} nodes")))
    });
    let curves: Vec<Curve> = results.iter().map(curve).collect();
    plot::curves("A cluster grows under load, without a command", &steps.collect::<Vec<_>>(), &curves)
}

fn middle(rounds: &[Round], of: impl Fn(&Round) -> f64) -> f64 {
    median(&rounds.iter().map(of).collect::<Vec<_>>()).unwrap_or_default()
}
