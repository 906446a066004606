//! Generates the page: where Trilith leads and where it does not, the goals, and all results.

use bench::report::{
    Goal,
    plot::{self, Bar, Panel},
    table,
};

use super::{
    results::{Figure, MAX_OTHER_CPU_PERCENT, Results, Rounds},
    sections::{Baseline, Section},
};
use crate::commands::system::System;

/// Systems within this factor of each other count as equal.
const EQUAL_WITHIN: f64 = 1.05;
/// The number of loads in the plot of a section.
const PLOTTED_LOADS: usize = 3;

/// The page. Its plots and raw results are in `folder` beside it.
pub fn markdown(sections: &[Section], results: &Results, folder: &str) -> String {
    let mut blocks = vec!["# Trilith compared with other systems".to_owned()];
    blocks.push(
        "`make compare` generates this page. Values are medians over rounds, and ratios are taken within a round.\n\
         [The method](README.md#comparison-with-other-systems) says how each system is set up."
            .to_owned(),
    );
    let disturbed = results.records.iter().filter(|record| record.is_disturbed()).count();
    blocks.extend((disturbed > 0).then(|| {
        format!(
            "**Do not quote these results: the machine was busy.** During {disturbed} of {} loads, others used \
             more than {MAX_OTHER_CPU_PERCENT:.0} % of the CPU, also when they were repeated.",
            results.records.len()
        )
    }));
    blocks.push(format!("- {}", results.machine.to_string().trim_end().replace('\n', "\n- ")));
    blocks.extend(["## Where Trilith leads, and where it does not".to_owned(), verdicts(sections, results)]);
    blocks.extend(["## Goals".to_owned(), goals(sections, results).join("\n")]);
    for section in sections {
        let systems = measured_systems(section, results);
        if systems.is_empty() {
            continue;
        }
        blocks.extend([format!("## {}", section.title), section.description.to_owned()]);
        blocks.extend(
            (systems.len() > 1).then(|| format!("![{}]({folder}/{}.svg)", section.title, section.name)),
        );
        blocks.extend(section.figures.iter().map(|figure| figure_table(section, *figure, results)));
        let failures =
            results.records.iter().filter(|record| record.section == section.name && record.failed > 0);
        let failures = failures.map(|record| {
            format!(
                "- {}, {}: {} operations failed in round {}.\n",
                record.system, record.load, record.failed, record.round
            )
        });
        blocks.push(failures.collect());
    }
    blocks.push(format!("The [raw results]({folder}/results.jsonl) have all rounds."));
    blocks
        .iter()
        .filter(|block| !block.is_empty())
        .map(|block| block.trim_end())
        .collect::<Vec<_>>()
        .join("\n\n")
        + "\n"
}

/// The table of the goals that were measured.
pub fn goals(sections: &[Section], results: &Results) -> Vec<String> {
    let mut rows = vec![["", "measured", "must", "aim"].map(str::to_owned).to_vec()];
    for section in sections {
        for goal in &section.goals {
            let rounds = |loads: &[&str], system| results.rounds(section.name, loads, system, goal.figure);
            let own = rounds(&[goal.load], System::Trilith);
            let ratio = match goal.baseline {
                Baseline::Etcd => own.ratio_to(&rounds(&[goal.load], System::Etcd)),
                Baseline::Own(loads) => own.ratio_to(&rounds(loads, System::Trilith)),
                Baseline::None => own.median(),
            };
            let Some(ratio) = ratio else { continue };
            let judge =
                |goal: Goal| format!("{goal}: {}", if goal.is_met(ratio) { "met" } else { "**missed**" });
            let must = goal.must.map(judge).unwrap_or_default();
            rows.push(vec![goal.name.to_owned(), format!("{ratio:.2}×"), must, judge(goal.aim)]);
        }
    }
    table::markdown(&rows)
}

/// The file name and the SVG of each plot.
pub fn plots(sections: &[Section], results: &Results) -> Vec<(String, String)> {
    let plot = |section: &Section| {
        let (systems, figure) = (measured_systems(section, results), *section.figures.first()?);
        let panel = |load: &&str| {
            let bar = |system: &System| {
                let rounds = results.rounds(section.name, &[load], *system, figure);
                let value = rounds.median()?;
                let range = rounds
                    .0
                    .values()
                    .fold((value, value), |(low, high), round| (round.min(low), round.max(high)));
                Some(Bar { value, range, shown: figure.show(value) })
            };
            Panel { title: (*load).to_owned(), bars: systems.iter().map(bar).collect() }
        };
        let panels: Vec<Panel> = section.loads().iter().take(PLOTTED_LOADS).map(panel).collect();
        let names: Vec<String> = systems.iter().map(System::to_string).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let svg = plot::bars(&format!("{}: {}", section.title, figure.title()), &names, "Trilith", &panels);
        (systems.len() > 1).then(|| (format!("{}.svg", section.name), svg))
    };
    sections.iter().filter_map(plot).collect()
}

/// One item for each other system, with the loads in which Trilith does not lead.
fn verdicts(sections: &[Section], results: &Results) -> String {
    let verdict = |other: System| {
        let (mut leads, mut rest) = (Vec::new(), Vec::new());
        for section in sections {
            let figure = *section.figures.first()?;
            for load in section.loads() {
                let [own, theirs] = [System::Trilith, other]
                    .map(|system| results.rounds(section.name, &[load], system, figure));
                match if figure == Figure::Throughput { own.ratio_to(&theirs) } else { theirs.ratio_to(&own) }
                {
                    Some(speed) if speed > EQUAL_WITHIN => leads.push(speed),
                    Some(speed) => {
                        rest.push(format!("  - {}, {load}: {speed:.2} times as fast\n", section.title));
                    }
                    None => {}
                }
            }
        }
        let all = Some(leads.len() + rest.len()).filter(|all| *all > 0)?;
        let by = bench::report::median(&leads).map(|speed| format!(", by a median of {speed:.1} times"));
        let not = if rest.is_empty() { "" } else { " It does not lead in:" };
        Some(format!(
            "- **{other}.** Trilith leads in {} of {all} loads{}.{not}\n{}",
            leads.len(),
            by.unwrap_or_default(),
            rest.concat()
        ))
    };
    [System::Etcd, System::Redis, System::Nats, System::ZooKeeper].into_iter().filter_map(verdict).collect()
}

fn figure_table(section: &Section, figure: Figure, results: &Results) -> String {
    let systems = measured_systems(section, results);
    let has_etcd = systems.contains(&System::Etcd);
    let header = [figure.title().to_owned()].into_iter().chain(systems.iter().map(System::to_string));
    let mut rows = vec![header.chain(has_etcd.then(|| "Trilith ÷ etcd".to_owned())).collect()];
    for load in section.loads() {
        let rounds = |system: System| results.rounds(section.name, &[load], system, figure);
        let cell = |rounds: Rounds| rounds.median().map(|value| figure.show(value)).unwrap_or_default();
        let cells: Vec<String> = systems.iter().map(|system| cell(rounds(*system))).collect();
        let ratio =
            rounds(System::Trilith).ratio_to(&rounds(System::Etcd)).map(|ratio| format!("{ratio:.2}×"));
        if cells.iter().any(|cell| !cell.is_empty()) {
            rows.push([load.to_owned()].into_iter().chain(cells).chain(ratio).collect());
        }
    }
    table::markdown(&rows).join("\n")
}

fn measured_systems(section: &Section, results: &Results) -> Vec<System> {
    let is_measured = |system: &System| {
        results.records.iter().any(|record| record.section == section.name && record.system == *system)
    };
    section.systems.iter().copied().filter(is_measured).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bench::report::Machine;

    use super::*;
    use crate::commands::compare::{results::Record, sections};

    #[test]
    fn the_page_has_ratios_within_rounds_the_lost_loads_and_warnings() {
        let folder = tempfile::tempdir().unwrap();
        let (sections, mut results) =
            (sections::all(Duration::ZERO, 1_000), Results::new(Machine::detect(folder.path())));
        // The ratios of the puts are 3, 1 and 6. The ratio of their medians would be 2.
        let rates = [("put", [6, 2]), ("put", [3, 3]), ("put", [6, 1]), ("get", [1, 2])];
        for (round, (load, rates)) in rates.into_iter().enumerate() {
            results.records.extend([System::Trilith, System::Etcd].into_iter().zip(rates).map(
                |(system, rate)| Record {
                    section: "any-node".to_owned(),
                    load: load.to_owned(),
                    system,
                    round,
                    figures: [(Figure::Throughput, f64::from(rate))].into(),
                    failed: 0,
                    other_cpu_percent: 0.0,
                },
            ));
        }
        results.write(folder.path()).unwrap();
        let mut results = Results::read(folder.path(), &results.machine).unwrap();
        let page = markdown(&sections, &results, "compare");
        for part in [
            "leads in 1 of 2 loads, by a median of 3.0",
            "get: 0.50 times",
            "3.00×: met",
            "3.00×: **missed**",
        ] {
            assert!(page.contains(part), "{part} is not in {page}");
        }
        assert!(
            matches!(&plots(&sections, &results)[..], [(file, _)] if page.contains(&format!("(compare/{file})")))
        );
        assert!(!page.contains("Do not quote") && !page.contains("failed"));

        (results.records[0].other_cpu_percent, results.records[1].failed) = (40.0, 7);
        let page = markdown(&sections, &results, "compare");
        assert!(
            page.contains("During 1 of 8 loads") && page.contains("etcd, put: 7 operations failed"),
            "{page}"
        );
    }
}
