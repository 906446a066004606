//! Sends spans to the collector through a bounded queue, and counts the spans.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use opentelemetry::Context;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, Span, SpanData, SpanExporter, SpanProcessor,
};

use crate::observability::metrics::{Counter, Registry};

/// The maximum number of queued spans. Further spans are dropped. A span takes about a kilobyte.
pub(crate) const MAX_QUEUED_SPANS: usize = 4096;
const EXPORT_BATCH_SPANS: usize = 512;
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Counters of sent, dropped and queued spans.
#[derive(Debug, Clone)]
pub(crate) struct SpanMetrics {
    sent: Counter,
    dropped: Counter,
    waiting: Arc<AtomicUsize>,
    is_failing: Arc<AtomicBool>,
}

impl SpanMetrics {
    pub(crate) fn register(registry: &Registry) -> Self {
        let waiting = Arc::new(AtomicUsize::new(0));
        let shown = Arc::clone(&waiting);
        registry.gauge_fn("trilith_trace_spans_queued", "Spans in the export queue.", &[], move || {
            shown.load(Ordering::Relaxed)
        });
        Self {
            sent: registry.register(
                "trilith_trace_spans_sent_total",
                "Spans that the collector accepted.",
                &[],
                Counter::default(),
            ),
            dropped: registry.register(
                "trilith_trace_spans_dropped_total",
                "Spans that were dropped because the queue was full or the collector did not accept them.",
                &[],
                Counter::default(),
            ),
            waiting,
            is_failing: Arc::default(),
        }
    }

    /// Counts a span as queued, unless the queue is full.
    fn admit(&self) -> bool {
        let one_more = |waiting| (waiting < MAX_QUEUED_SPANS).then_some(waiting + 1);
        let admitted = self.waiting.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok();
        if !admitted {
            self.dropped.inc();
        }
        admitted
    }

    /// Counts the spans of a batch as sent or dropped.
    fn exported(&self, spans: usize, result: &OTelSdkResult) {
        self.waiting.fetch_sub(spans, Ordering::Relaxed);
        match result {
            Ok(()) => {
                self.sent.inc_by(spans as u64);
                if self.is_failing.swap(false, Ordering::Relaxed) {
                    tracing::info!("the trace collector accepts spans again");
                }
            }
            Err(error) => {
                self.dropped.inc_by(spans as u64);
                if !self.is_failing.swap(true, Ordering::Relaxed) {
                    tracing::warn!(%error, "the trace collector does not accept spans: dropping them until it does");
                }
            }
        }
    }
}

/// Exports spans in batches, with a bounded queue.
#[derive(Debug)]
pub(crate) struct BoundedProcessor {
    batches: BatchSpanProcessor,
    flow: SpanMetrics,
}

impl BoundedProcessor {
    /// Creates the processor of an exporter.
    pub(crate) fn new(exporter: impl SpanExporter + 'static, flow: SpanMetrics) -> Self {
        let config = BatchConfigBuilder::default()
            // Never full: `admit` lets no more spans in.
            .with_max_queue_size(MAX_QUEUED_SPANS)
            .with_max_export_batch_size(EXPORT_BATCH_SPANS)
            .with_scheduled_delay(EXPORT_INTERVAL)
            .build();
        let counted = CountingExporter { exporter, flow: flow.clone() };
        let batches = BatchSpanProcessor::builder(counted).with_batch_config(config).build();
        Self { batches, flow }
    }
}

impl SpanProcessor for BoundedProcessor {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if self.flow.admit() {
            self.batches.on_end(span);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.batches.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.batches.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.batches.set_resource(resource);
    }
}

/// Counts the spans that an exporter sends.
#[derive(Debug)]
struct CountingExporter<E> {
    exporter: E,
    flow: SpanMetrics,
}

impl<E: SpanExporter> SpanExporter for CountingExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        let result = self.exporter.export(batch).await;
        self.flow.exported(spans, &result);
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
