//! Generates the page: a summary, plots, tables with all results, and the methodology.

use std::collections::BTreeSet;

use super::{
    OperationMix, Outage, Record, Results, Scenario, clients, outage,
    plot::{self, Bar, Panel},
    record::Percentiles,
    size,
    summary::{self, TRILITH},
};
use crate::report::{metric::thousands, table};

impl Results {
    /// Generates the page as Markdown. Its plots and raw results are in `folder` beside it.
    pub fn page(&self, folder: &str) -> String {
        let mut lines = vec!["# Trilith compared with other systems".to_owned(), String::new()];
        if let Some(warning) = summary::busy_machine_warning(&self.records) {
            lines.extend([warning, String::new()]);
        }
        lines.extend(summary::summarize(self).into_iter().map(|sentence| format!("- {sentence}")));
        lines.push(String::new());
        for (file, _) in self.plots() {
            let name = file.trim_end_matches(".svg").replace('-', " ");
            lines.extend([format!("![{name}]({folder}/{file})"), String::new()]);
        }
        lines.extend(["## Results by load".to_owned(), String::new()]);
        lines.push("Operations per second, and p50 / p99 / p99.9 latencies in milliseconds.".to_owned());
        for mix in OperationMix::ALL {
            let sizes: BTreeSet<usize> = self
                .scenarios()
                .iter()
                .filter(|scenario| scenario.mix == mix)
                .map(|scenario| scenario.value_size)
                .collect();
            for value_size in sizes {
                let title = format!("### {}, values of {}", title(mix), size(value_size));
                lines.extend([String::new(), title, String::new()]);
                lines.extend(table::markdown(&self.throughput(mix, value_size)));
            }
        }
        lines.extend([String::new(), "## Throughput ratios".to_owned(), String::new()]);
        lines.push(
            "Throughput of Trilith with unary calls, divided by that of each other system: the median of \
             the ratios within each round."
                .to_owned(),
        );
        lines.push(String::new());
        lines.extend(table::markdown(&self.ratios()));
        lines.extend([String::new(), "## Resource usage".to_owned(), String::new()]);
        lines.push(
            "Totals over all nodes of a system. CPU time and log syncs are per operation. Write \
             amplification is the number of bytes written to disk per byte put."
                .to_owned(),
        );
        lines.push(String::new());
        lines.extend(table::markdown(&self.costs()));
        lines.extend([String::new(), "## Methodology".to_owned(), String::new()]);
        lines.extend(self.methodology.iter().map(|condition| format!("- {condition}")));
        lines.extend(
            summary::failed_operations(&self.records).into_iter().map(|failure| format!("- **{failure}**")),
        );
        lines.push(String::new());
        lines.extend(self.machine.to_string().lines().map(|line| format!("- {line}")));
        lines.push(format!(
            "- Raw results of all rounds: [loads]({folder}/loads.csv), [outages]({folder}/outages.csv)"
        ));
        lines.join("\n") + "\n"
    }

    /// Generates the plots. Returns the file name and the SVG of each.
    pub fn plots(&self) -> Vec<(String, String)> {
        let systems = self.systems();
        let mut plots = Vec::new();
        for mix in OperationMix::ALL {
            let Some(typical) = self.typical_scenario(mix) else { continue };
            let scenarios = self
                .scenarios()
                .into_iter()
                .filter(|scenario| (scenario.mix, scenario.value_size) == (mix, typical.value_size));
            let panels: Vec<Panel> = scenarios
                .map(|scenario| {
                    self.panel(clients(scenario.clients), scenario, thousands, |record| {
                        Some(record.per_second)
                    })
                })
                .collect();
            let title =
                format!("{}: operations per second, values of {}", title(mix), size(typical.value_size));
            plots.push((format!("{mix}.svg"), plot::bars(&title, &systems, TRILITH, &panels)));
        }
        let Some(scenario) = self.typical_scenario(OperationMix::Puts) else { return plots };
        let label = format!("{}, values of {}", clients(scenario.clients), size(scenario.value_size));
        let one_digit = |value| format!("{value:.1}");
        let percentile = |name: &str, take: fn(Percentiles) -> u64| {
            self.panel(format!("{name}, ms"), scenario, one_digit, move |record| {
                Some(take(record.corrected) as f64 / 1_000.0)
            })
        };
        let panels = [
            percentile("p50", |latency| latency.p50),
            percentile("p99", |latency| latency.p99),
            percentile("p99.9", |latency| latency.p999),
        ];
        let title = format!("Put latency: {label}");
        plots.push(("latency-of-puts.svg".to_owned(), plot::bars(&title, &systems, TRILITH, &panels)));
        let panels = [
            self.panel("CPU time, µs".to_owned(), scenario, thousands, |record| Some(record.cpu_us)),
            self.panel("write amplification".to_owned(), scenario, one_digit, |record| {
                record.written_per_byte
            }),
            self.panel("memory, MiB".to_owned(), scenario, thousands, |record| Some(record.resident_mib)),
        ];
        let title = format!("Resource usage of puts, all nodes: {label}");
        plots.push(("cost-of-puts.svg".to_owned(), plot::bars(&title, &systems, TRILITH, &panels)));
        if !self.outages.is_empty() {
            let panels = [
                self.outage_panel("leader killed", |outage| outage.leader_killed_ms),
                self.outage_panel("all nodes killed", |outage| Some(outage.all_killed_ms)),
            ];
            let title = "Write outage in milliseconds";
            plots.push(("outages.svg".to_owned(), plot::bars(title, &systems, TRILITH, &panels)));
        }
        plots
    }

    fn panel(
        &self,
        title: String,
        scenario: Scenario,
        show: impl Fn(f64) -> String,
        select: impl Fn(&Record) -> Option<f64>,
    ) -> Panel {
        let bar = |system: &str| {
            let value = self.median(system, scenario, &select)?;
            let rounds = self.rounds(system, scenario, &select);
            let range =
                rounds.iter().fold((value, value), |(low, high), &round| (low.min(round), high.max(round)));
            Some(Bar { value, range, shown: show(value) })
        };
        Panel { title, bars: self.systems().into_iter().map(bar).collect() }
    }

    fn outage_panel(&self, title: &str, select: fn(&Outage) -> Option<f64>) -> Panel {
        let bar = |system: &str| {
            let (value, range) = outage::median_with_range(&self.outages, system, select)?;
            Some(Bar { value, range, shown: thousands(value) })
        };
        Panel { title: title.to_owned(), bars: self.systems().into_iter().map(bar).collect() }
    }

    fn throughput(&self, mix: OperationMix, value_size: usize) -> Vec<Vec<String>> {
        let scenarios: Vec<Scenario> = self
            .scenarios()
            .into_iter()
            .filter(|scenario| (scenario.mix, scenario.value_size) == (mix, value_size))
            .collect();
        let header = scenarios.iter().flat_map(|scenario| [clients(scenario.clients), "ms".to_owned()]);
        let mut rows = vec![std::iter::once(String::new()).chain(header).collect()];
        for system in self.systems() {
            let columns = scenarios.iter().flat_map(|&scenario| {
                let rate = self.median(system, scenario, |record| Some(record.per_second));
                let percentile = |take: fn(Percentiles) -> u64| {
                    self.median(system, scenario, |record| Some(take(record.corrected) as f64 / 1_000.0))
                };
                let latencies = [
                    percentile(|latency| latency.p50),
                    percentile(|latency| latency.p99),
                    percentile(|latency| latency.p999),
                ];
                let latencies: Vec<String> =
                    latencies.into_iter().flatten().map(|ms| format!("{ms:.1}")).collect();
                [rate.map(thousands).unwrap_or_default(), latencies.join(" / ")]
            });
            rows.push(std::iter::once(system.to_owned()).chain(columns).collect());
        }
        rows
    }

    fn ratios(&self) -> Vec<Vec<String>> {
        let others: Vec<&str> = self.systems().into_iter().filter(|system| *system != TRILITH).collect();
        let mut rows =
            vec![std::iter::once("load").chain(others.iter().copied()).map(str::to_owned).collect()];
        for scenario in self.scenarios() {
            let load =
                format!("{}, {}, {}", scenario.mix, size(scenario.value_size), clients(scenario.clients));
            let ratios = others.iter().map(|other| {
                self.ratio(TRILITH, other, scenario).map(|ratio| format!("{ratio:.2}×")).unwrap_or_default()
            });
            rows.push(std::iter::once(load).chain(ratios).collect());
        }
        rows
    }

    fn costs(&self) -> Vec<Vec<String>> {
        let mut rows = vec![
            ["load", "system", "CPU time", "memory", "write amplification", "log syncs"]
                .map(str::to_owned)
                .to_vec(),
        ];
        for scenario in OperationMix::ALL.into_iter().filter_map(|mix| self.typical_scenario(mix)) {
            let load =
                format!("{}, {}, {}", scenario.mix, size(scenario.value_size), clients(scenario.clients));
            for system in self.systems() {
                let value = |take: fn(&Record) -> Option<f64>, show: fn(f64) -> String| {
                    self.median(system, scenario, take).map(show).unwrap_or_default()
                };
                rows.push(vec![
                    load.clone(),
                    system.to_owned(),
                    value(|record| Some(record.cpu_us), |cpu| format!("{cpu:.0} µs")),
                    value(|record| Some(record.resident_mib), |memory| format!("{memory:.0} MiB")),
                    value(|record| record.written_per_byte, |written| format!("{written:.1}")),
                    value(|record| record.syncs_per_put, |syncs| format!("{syncs:.2}")),
                ]);
            }
        }
        rows
    }
}

fn title(mix: OperationMix) -> &'static str {
    match mix {
        OperationMix::Puts => "Puts",
        OperationMix::Gets => "Gets",
        OperationMix::Mix => "95 % gets, 5 % puts",
    }
}

#[cfg(test)]
mod tests {
    use crate::report::systems::tests::results;

    #[test]
    fn the_page_links_to_its_files() {
        let results = results();
        let page = results.page("compare");
        for (file, _) in results.plots() {
            assert!(page.contains(&format!("(compare/{file})")), "{file}");
        }
        assert!(page.contains("compare/loads.csv"));
    }

    #[test]
    fn the_tables_hold_medians_and_ratios() {
        let page = results().page("compare");
        assert!(page.contains("| Trilith |      4,500 | 1.0 / 2.0 / 3.0 |"), "{page}");
        assert!(page.contains("| puts, 1 KiB, 64 clients | 2.00× |"), "{page}");
    }
}
