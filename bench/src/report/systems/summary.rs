//! The summary at the top of the page, generated from the results.

use super::outage::{self, Outage};
use super::record::MAX_OTHER_CPU_PERCENT;
use super::{OperationMix, Record, Results, Scenario, clients, size};
use crate::report::metric::thousands;

/// The name of Trilith on the page.
pub const TRILITH: &str = "Trilith";
/// The name of Trilith on the page when clients use its stream.
const TRILITH_STREAM: &str = "Trilith (stream)";

/// The most important results, one sentence for each.
pub fn summarize(results: &Results) -> Vec<String> {
    let mut sentences: Vec<String> = overall(results).into_iter().collect();
    let typical = OperationMix::ALL.into_iter().filter_map(|mix| results.typical_scenario(mix));
    sentences.extend(typical.filter_map(|scenario| throughput(results, scenario)));
    sentences.extend(single_client_latency(results));
    sentences.extend(resource_usage(results));
    sentences.extend(outage(results, "**Write outage after the leader is killed:**", |outage| {
        outage.leader_killed_ms
    }));
    sentences.extend(outage(results, "**Write outage after all nodes are killed at once:**", |outage| {
        Some(outage.all_killed_ms)
    }));
    sentences
}

fn throughput(results: &Results, scenario: Scenario) -> Option<String> {
    let (name, what) = match scenario.mix {
        OperationMix::Puts => ("Puts", "puts"),
        OperationMix::Gets => ("Gets", "gets"),
        OperationMix::Mix => ("95 % gets, 5 % puts", "operations"),
    };
    let rate = results.median(TRILITH, scenario, |record| Some(record.per_second))?;
    let ratios = others(results, |system| {
        Some(format!("{:.2} × {system}", results.ratio(TRILITH, system, scenario)?))
    });
    let ratios = if ratios.is_empty() { String::new() } else { format!(": {}", ratios.join(", ")) };
    let stream = results.median(TRILITH_STREAM, scenario, |record| Some(record.per_second));
    let stream = stream.map(|rate| format!(" With its stream: {}.", thousands(rate))).unwrap_or_default();
    Some(format!(
        "**{name}.** With {} and values of {}, Trilith reaches {} {what} per second{ratios}.{stream}",
        clients(scenario.clients),
        size(scenario.value_size),
        thousands(rate)
    ))
}

fn single_client_latency(results: &Results) -> Option<String> {
    let scenario = Scenario { clients: 1, ..results.typical_scenario(OperationMix::Puts)? };
    let latency = |system: &str| {
        let median = results.median(system, scenario, |record| Some(record.latency.p50 as f64 / 1_000.0))?;
        Some(format!("{median:.2} ms"))
    };
    let others = others(results, |system| Some(format!("{system} {}", latency(system)?)));
    Some(format!("**Median put latency of one client:** {}{}.", latency(TRILITH)?, format_others(&others)))
}

fn resource_usage(results: &Results) -> Option<String> {
    let scenario = results.typical_scenario(OperationMix::Puts)?;
    let cpu = |system: &str| results.median(system, scenario, |record| Some(record.cpu_us));
    let written = |system: &str| results.median(system, scenario, |record| record.written_per_byte);
    let others = others(results, |system| {
        Some(format!("{system} {:.0} µs and {:.1}", cpu(system)?, written(system)?))
    });
    Some(format!(
        "**Resource usage of a put, over all nodes:** {:.0} µs of CPU time, and {:.1} bytes written to disk \
         per byte put{}.",
        cpu(TRILITH)?,
        written(TRILITH)?,
        format_others(&others)
    ))
}

/// A label, the value of Trilith, and the values of the other systems.
fn outage(results: &Results, label: &str, value: impl Fn(&Outage) -> Option<f64>) -> Option<String> {
    let duration = |system: &str| {
        let median = outage::median_with_range(&results.outages, system, &value)?.0;
        Some(format!("{} ms", thousands(median)))
    };
    let others = others(results, |system| Some(format!("{system} {}", duration(system)?)));
    Some(format!("{label} {}{}.", duration(TRILITH)?, format_others(&others)))
}

/// Counts the loads in which Trilith has the higher throughput, since a single load may be an
/// exception.
fn overall(results: &Results) -> Option<String> {
    let verdicts = others(results, |system| {
        let scenarios = results.scenarios().into_iter();
        let ratios: Vec<f64> =
            scenarios.filter_map(|scenario| results.ratio(TRILITH, system, scenario)).collect();
        let (faster, all) = (ratios.iter().filter(|ratio| **ratio > 1.0).count(), ratios.len());
        (all > 0).then(|| match faster {
            0 => format!("slower than {system} in every load"),
            _ if faster == all => format!("faster than {system} in every load"),
            _ => format!("faster than {system} in {faster} of {all} loads"),
        })
    });
    (!verdicts.is_empty())
        .then(|| format!("**Overall.** With unary calls, Trilith is {}.", verdicts.join("; ")))
}

/// Formats the values of the other systems, to follow the value of Trilith.
fn format_others(others: &[String]) -> String {
    if others.is_empty() { String::new() } else { format!("; {}", others.join(", ")) }
}

fn others(results: &Results, describe: impl Fn(&str) -> Option<String>) -> Vec<String> {
    results.systems().into_iter().filter(|system| !system.starts_with(TRILITH)).filter_map(describe).collect()
}

/// Lists the records with failed operations. Rejected operations return early and raise the
/// throughput.
pub fn failed_operations(records: &[Record]) -> Vec<String> {
    let failed = records.iter().filter(|record| record.failed > 0);
    failed
        .map(|record| {
            let Scenario { mix, value_size, clients: number } = record.scenario;
            format!(
                "{}: {} operations failed in round {} ({mix}, {}, values of {}).",
                record.system,
                thousands(record.failed as f64),
                record.round,
                clients(number),
                size(value_size)
            )
        })
        .collect()
}

/// Returns a warning if unrelated processes used too much CPU time during a load.
pub fn busy_machine_warning(records: &[Record]) -> Option<String> {
    let disturbed = records.iter().filter(|record| record.is_disturbed()).count();
    (disturbed > 0).then(|| {
        format!(
            "**Do not quote these results: the machine was busy.** During {disturbed} of {} loads, unrelated \
             processes or other virtual machines used more than {MAX_OTHER_CPU_PERCENT:.0} % of the CPU.",
            records.len()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::systems::tests::results;

    #[test]
    fn the_summary_is_generated_from_the_results() {
        let sentences = summarize(&results());
        assert_eq!(
            sentences.get(1).map(String::as_str),
            Some(
                "**Puts.** With 64 clients and values of 1 KiB, Trilith reaches 4,500 puts per second: 2.00 × etcd."
            )
        );
        assert_eq!(
            sentences.first().map(String::as_str),
            Some("**Overall.** With unary calls, Trilith is faster than etcd in every load.")
        );
    }

    #[test]
    fn a_busy_machine_causes_a_warning() {
        let mut records = results().records;
        assert_eq!(busy_machine_warning(&records), None);
        records[0].other_cpu_percent = 40.0;
        assert!(busy_machine_warning(&records).unwrap().contains("1 of 4 loads"));
    }

    #[test]
    fn failed_operations_are_listed() {
        let mut records = results().records;
        assert!(failed_operations(&records).is_empty());
        records[1].failed = 2_000;
        assert_eq!(
            failed_operations(&records),
            ["etcd: 2,000 operations failed in round 1 (puts, 64 clients, values of 1 KiB)."]
        );
    }
}
