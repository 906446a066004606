//! The registry of metrics. The crate `prometheus-client` writes them as text.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeGaugeValue, EncodeMetric, MetricEncoder, prometheus_text,
};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, TypedMetric};

/// All metrics of a node by name. Clones share them. The lock is taken to register and to read
/// metrics, never to update them.
///
/// The registry of `prometheus-client` would repeat the description of a name that several modules
/// register with different labels.
#[derive(Clone, Default)]
pub struct Registry {
    families: Arc<Mutex<BTreeMap<&'static str, Family>>>,
}

/// All series with the same name. They differ in their labels.
struct Family {
    help: &'static str,
    kind: MetricType,
    series: BTreeMap<Labels, Series>,
}

/// Names and values of labels.
pub(crate) type Labels = Vec<(&'static str, String)>;

/// Writes the current value of a series.
type Series = Box<dyn Fn(MetricEncoder<'_>) -> fmt::Result + Send + Sync>;

impl Registry {
    /// Registers a metric and returns it. The name of a counter ends with `_total`, that of a
    /// histogram of durations with `_seconds`.
    pub fn register<M>(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
        metric: M,
    ) -> M
    where
        M: EncodeMetric + TypedMetric + Clone + Send + Sync + 'static,
    {
        let registered = metric.clone();
        self.add(name, help, M::TYPE, labels, Box::new(move |encoder| registered.encode(encoder)));
        metric
    }

    /// Registers a counter that is evaluated for each scrape. `count` is called under the
    /// registry's lock, so it must be fast and must not use the registry.
    pub fn counter_fn(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
        count: impl Fn() -> u64 + Send + Sync + 'static,
    ) {
        let series = Box::new(move |encoder: MetricEncoder<'_>| ConstCounter::new(count()).encode(encoder));
        self.add(name, help, MetricType::Counter, labels, series);
    }

    /// The same for a counter of seconds.
    pub(crate) fn seconds_fn(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
        time: impl Fn() -> Duration + Send + Sync + 'static,
    ) {
        let series =
            move |encoder: MetricEncoder<'_>| ConstCounter::new(time().as_secs_f64()).encode(encoder);
        self.add(name, help, MetricType::Counter, labels, Box::new(series));
    }

    /// Registers a gauge that is evaluated for each scrape. The limits of [`Self::counter_fn`]
    /// apply.
    pub fn gauge_fn<V: EncodeGaugeValue>(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
        value: impl Fn() -> V + Send + Sync + 'static,
    ) {
        let series = Box::new(move |encoder: MetricEncoder<'_>| ConstGauge::new(value()).encode(encoder));
        self.add(name, help, MetricType::Gauge, labels, series);
    }

    /// Sets all series of a gauge whose labels change over time. The caller limits their number.
    /// The name appears also while there are no series.
    pub(crate) fn set_gauges(
        &self,
        name: &'static str,
        help: &'static str,
        values: impl IntoIterator<Item = (Labels, u64)>,
    ) {
        let series = values.into_iter().map(|(labels, value)| -> (_, Series) {
            (labels, Box::new(move |encoder| ConstGauge::new(value).encode(encoder)))
        });
        let family = Family { help, kind: MetricType::Gauge, series: series.collect() };
        self.families.lock().insert(name, family);
    }

    /// Removes one series.
    pub(crate) fn remove(&self, name: &str, labels: &Labels) {
        if let Some(family) = self.families.lock().get_mut(name) {
            family.series.remove(labels);
        }
    }

    /// All metrics in the text format of Prometheus, sorted by name and labels.
    pub fn text(&self) -> String {
        let mut registry = prometheus_client::registry::Registry::default();
        registry.register_collector(Box::new(self.clone()));
        let mut text = String::new();
        // Writing to a String cannot fail.
        let _ = prometheus_text::encode(&mut text, &registry);
        text
    }

    /// A later registration with the same name and labels replaces the earlier one.
    fn add(
        &self,
        name: &'static str,
        help: &'static str,
        kind: MetricType,
        labels: &[(&'static str, &str)],
        series: Series,
    ) {
        debug_assert!(name.starts_with("trilith_"), "the name of {name} lacks the common prefix");
        let labels = labels.iter().map(|(label, value)| (*label, (*value).to_owned())).collect();
        let mut families = self.families.lock();
        let family = families.entry(name).or_insert_with(|| Family { help, kind, series: BTreeMap::new() });
        debug_assert!(family.kind == kind, "{name} is registered with two different types");
        family.series.insert(labels, series);
    }
}

impl Collector for Registry {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (name, Family { help, kind, series }) in self.families.lock().iter() {
            // The encoder appends the suffix to the names of counters.
            let name = name.strip_suffix("_total").unwrap_or(name);
            let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
            for (labels, encode) in series {
                encode(family.encode_family(labels)?)?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Registry of {} names", self.families.lock().len())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::observability::metrics::{Counter, Gauge, Histogram};

    #[test]
    fn the_text_is_in_the_format_of_prometheus() {
        let registry = Registry::default();
        let counter =
            |kind| registry.register("trilith_b_total", "Counts.", &[("kind", kind)], Counter::default());
        counter("d").inc();
        counter("a \"b\" \\ c").inc_by(3);
        registry.register("trilith_a_bytes", "A value.\nAnd more.", &[], Gauge::default()).set(5);
        registry.gauge_fn("trilith_c_seconds", "Is evaluated.", &[], || 0.25);
        registry.counter_fn("trilith_d_total", "Is evaluated too.", &[], || 7);
        assert_eq!(
            registry.text(),
            "# HELP trilith_a_bytes A value.\\nAnd more.\n\
             # TYPE trilith_a_bytes gauge\n\
             trilith_a_bytes 5\n\
             # HELP trilith_b_total Counts.\n\
             # TYPE trilith_b_total counter\n\
             trilith_b_total{kind=\"a \\\"b\\\" \\\\ c\"} 3\n\
             trilith_b_total{kind=\"d\"} 1\n\
             # HELP trilith_c_seconds Is evaluated.\n\
             # TYPE trilith_c_seconds gauge\n\
             trilith_c_seconds 0.25\n\
             # HELP trilith_d_total Is evaluated too.\n\
             # TYPE trilith_d_total counter\n\
             trilith_d_total 7\n"
        );
    }

    #[test]
    fn a_histogram_is_cumulative_and_ends_with_infinity() {
        let registry = Registry::default();
        let labels = [("operation", "get")];
        let histogram = registry.register("trilith_x_seconds", "A duration.", &labels, Histogram::default());
        histogram.record(Duration::from_micros(60));
        histogram.record(Duration::from_micros(60));
        histogram.record(Duration::from_mins(1));
        let text = registry.text();
        for line in [
            "# TYPE trilith_x_seconds histogram",
            "trilith_x_seconds_bucket{operation=\"get\",le=\"5e-05\"} 0",
            "trilith_x_seconds_bucket{operation=\"get\",le=\"0.0001\"} 2",
            "trilith_x_seconds_bucket{operation=\"get\",le=\"13.1072\"} 2",
            "trilith_x_seconds_bucket{operation=\"get\",le=\"+Inf\"} 3",
            "trilith_x_seconds_count{operation=\"get\"} 3",
            "trilith_x_seconds_sum{operation=\"get\"} 60.00012",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
