//! The metrics of several nodes, added up by step.

use std::pin::pin;

use futures::stream::StreamExt as _;
use instance::{Member, SilentNode};
use internal::metrics_request::Detail;
use internal::{MetricsRequest, MetricsResponse, MetricsStep, TableOperations, latencies};
use placement::NodeId;
use runtime::observability::history::{LONG_STEP_MS, SHORT_PERIOD_MS, STEP_MS};

use super::{OperationSeries, TimeAxis};
use crate::http::rest::problem::Problem;
use crate::http::rest::url::Query;

/// A minute in milliseconds.
pub(crate) const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const LONG_PERIOD_MS: u64 = 14 * 24 * HOUR_MS;
/// Nodes record a step when it has ended by their own clocks.
const RECORDING_DELAY_MS: u64 = 2_000;
/// The maximum number of values in all columns of a kind. This limits the size of responses.
const MAX_VALUES: u64 = 20_000;

/// Complete steps of equal length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Period {
    after_ms: u64,
    step_ms: u64,
    steps: u64,
}

/// The metrics of several nodes in each step, added up.
#[derive(Debug)]
pub(crate) struct Sums {
    period: Period,
    pub steps: Vec<StepSum>,
    /// The names of the nodes that did not respond.
    missing_nodes: Vec<String>,
}

#[derive(Debug, Default)]
pub(crate) struct StepSum {
    /// The metrics of all nodes that were running.
    pub sum: MetricsStep,
    /// Whether a node was running in this step.
    has_data: bool,
    /// Whether the part of a node is not known.
    is_incomplete: bool,
}

impl Period {
    /// Parses the parameters `step`, `after` and `until` for this number of series.
    pub(crate) fn parse(
        query: &Query,
        default_step_ms: u64,
        series: u64,
        now_ms: u64,
    ) -> Result<Self, Problem> {
        let step_ms = match query.text("step")?.as_deref() {
            None => default_step_ms,
            Some("10") => STEP_MS,
            Some("60") => MINUTE_MS,
            Some("300") => LONG_STEP_MS,
            Some("3600") => HOUR_MS,
            Some(_) => return Err(Problem::invalid("the step must be 10, 60, 300 or 3600 seconds")),
        };
        let time = |name| query.parsed::<u64>(name, "a time in milliseconds since 1970");
        let floor = |time_ms: u64| time_ms - time_ms % step_ms;
        let newest_ms = now_ms.saturating_sub(RECORDING_DELAY_MS);
        let until_ms = floor(time("until")?.unwrap_or(newest_ms).min(newest_ms));
        let kept_ms = if step_ms < LONG_STEP_MS { SHORT_PERIOD_MS } else { LONG_PERIOD_MS };
        let longest_ms = MAX_VALUES / series * step_ms;
        let oldest_ms = now_ms.saturating_sub(kept_ms).next_multiple_of(step_ms);
        let after_ms =
            floor(time("after")?.unwrap_or(0)).max(oldest_ms).max(until_ms.saturating_sub(longest_ms));
        Ok(Self { after_ms, step_ms, steps: until_ms.saturating_sub(after_ms) / step_ms })
    }

    /// The last complete minute.
    pub(crate) fn last_minute(now_ms: u64) -> Self {
        let minutes = now_ms.saturating_sub(RECORDING_DELAY_MS) / MINUTE_MS;
        Self { after_ms: minutes.saturating_sub(1) * MINUTE_MS, step_ms: MINUTE_MS, steps: 1 }
    }

    /// The same period as one step.
    pub(crate) fn whole(self) -> Self {
        Self { step_ms: (self.steps * self.step_ms).max(1), steps: self.steps.min(1), ..self }
    }

    fn ends(self) -> impl Iterator<Item = u64> {
        (1..=self.steps).map(move |step| self.after_ms + step * self.step_ms)
    }

    /// Requests the metrics in this period.
    pub(crate) fn request(self, detail: Detail) -> MetricsRequest {
        MetricsRequest {
            after_ms: self.after_ms,
            until_ms: self.after_ms + self.steps * self.step_ms,
            step_ms: self.step_ms,
            detail: detail.into(),
            ..MetricsRequest::default()
        }
    }

    /// The number per second, with two decimal places.
    fn rate(self, count: u64) -> f64 {
        (count as f64 * 100_000.0 / self.step_ms as f64).round() / 100.0
    }
}

impl Sums {
    /// The sums of no nodes.
    pub(crate) fn new(period: Period) -> Self {
        let steps = (0..period.steps).map(|_| StepSum::default()).collect();
        Self { period, steps, missing_nodes: Vec::new() }
    }

    /// Collects the metrics of nodes.
    pub(crate) async fn of(
        member: &Member,
        period: Period,
        nodes: Vec<NodeId>,
        request: MetricsRequest,
    ) -> Self {
        let mut sums = Self::new(period);
        let mut responses = pin!(member.metrics_of(nodes, request));
        while let Some((node, response)) = responses.next().await {
            if response.is_err() {
                sums.missing_nodes.push(member.router.map().name_of(node));
            }
            sums.add(response, member.clocks.wall_ms());
        }
        sums.missing_nodes.sort_unstable();
        sums
    }

    /// A silent node has no clients, but what it did before is known only from the copy of its steps.
    fn add(&mut self, response: Result<MetricsResponse, SilentNode>, now_ms: u64) {
        let Period { after_ms, step_ms, .. } = self.period;
        let (steps, unknown) = match response {
            Ok(response) => (response.steps, response.recorded_until_ms.saturating_add(1)..u64::MAX),
            Err(SilentNode { silence, copied_steps }) => {
                let end_ms = now_ms.saturating_sub(units::milliseconds(silence)).saturating_add(step_ms);
                (copied_steps, 0..end_ms)
            }
        };
        // The copy may have only a part of its first and of its last step, unless they are short.
        let parts = usize::from(step_ms > STEP_MS);
        let copied = steps.get(parts..steps.len().saturating_sub(parts)).filter(|_| unknown.start == 0);
        let is_copied = |end_ms| copied.is_some_and(|steps| steps.iter().any(|step| step.end_ms == end_ms));
        for (end_ms, step) in self.period.ends().zip(&mut self.steps) {
            step.is_incomplete |= unknown.contains(&end_ms) && !is_copied(end_ms);
        }
        for step in steps {
            let number = step.end_ms.saturating_sub(after_ms) / step_ms;
            let index = usize::try_from(number).ok().and_then(|number| number.checked_sub(1));
            if let Some(found) = index.and_then(|index| self.steps.get_mut(index)) {
                found.has_data = true;
                found.sum.add(step);
            }
        }
    }

    /// The time steps.
    pub(crate) fn axis(&self) -> TimeAxis {
        TimeAxis {
            step_seconds: self.period.step_ms / 1_000,
            times: self.period.ends().collect(),
            incomplete: self.steps.iter().map(|step| step.is_incomplete).collect(),
            missing_nodes: self.missing_nodes.clone(),
        }
    }

    /// A column of rates.
    pub(crate) fn rates(&self, count: impl Fn(&MetricsStep) -> u64) -> Vec<Option<f64>> {
        let rate = |step: &StepSum| step.has_data.then(|| self.period.rate(count(&step.sum)));
        self.steps.iter().map(rate).collect()
    }

    /// A column of a quantile.
    pub(crate) fn quantiles<'s>(
        &'s self,
        quantile: f64,
        histogram: impl Fn(&'s MetricsStep) -> Option<&'s [u64]>,
    ) -> Vec<Option<f64>> {
        let seconds = |step: &'s StepSum| {
            let latency = latencies::quantile(histogram(&step.sum)?, quantile)?;
            Some(latency.as_micros() as f64 / 1e6)
        };
        self.steps.iter().map(seconds).collect()
    }

    /// The operations on a table. An empty name is that of all others, or of all tables if the nodes have
    /// added them up.
    pub(crate) fn operations(&self, table: &str) -> OperationSeries {
        fn find<'s>(step: &'s MetricsStep, table: &str) -> Option<&'s TableOperations> {
            step.tables.iter().find(|found| found.table == table)
        }
        let rates =
            |count: fn(&TableOperations) -> u64| self.rates(|step| find(step, table).map_or(0, count));
        let reads = |quantile| self.quantiles(quantile, |step| Some(&find(step, table)?.reads));
        let writes = |quantile| self.quantiles(quantile, |step| Some(&find(step, table)?.writes));
        OperationSeries {
            reads_per_second: rates(|found| found.reads.iter().sum()),
            writes_per_second: rates(|found| found.writes.iter().sum()),
            failed_per_second: rates(|found| found.failed),
            read_p50_seconds: reads(0.5),
            read_p95_seconds: reads(0.95),
            read_p99_seconds: reads(0.99),
            write_p50_seconds: writes(0.5),
            write_p95_seconds: writes(0.95),
            write_p99_seconds: writes(0.99),
        }
    }

    /// The number of operations in all steps.
    pub(crate) fn count(&self) -> u64 {
        self.steps.iter().flat_map(|step| &step.sum.tables).map(TableOperations::count).sum()
    }
}

#[cfg(test)]
mod tests;
