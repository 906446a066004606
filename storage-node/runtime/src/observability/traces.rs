//! Traces of operations in the OpenTelemetry format.
//!
//! ```text
//!   protocol: traceparent ─▶ Trace ─▶ router: Span ─┬─▶ ForwardRequest ─▶ leader: child Span
//!                                                   │
//!                                                   └─▶ queue ─▶ collector (export.rs)
//! ```
//!
//! An operation belongs to its caller's trace and is recorded if the caller's trace is sampled. An
//! operation without a caller's trace starts a new one, with the configured sampling ratio. A
//! forwarded operation is recorded only if the forwarding node records it.
//!
//! While tracing is disabled, every function returns at once and allocates nothing.

use std::time::Duration;

use internal::TraceContext;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanId, SpanKind, Status, TraceContextExt, TraceId, Tracer,
    TracerProvider,
};
use opentelemetry::{Context, KeyValue};
pub use opentelemetry_otlp::ExporterBuildError as TracesError;
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{IdGenerator, Sampler, SdkTracer, SdkTracerProvider};

use self::export::{BoundedProcessor, SpanMetrics};
use super::metrics::{Operation, Outcome, Registry};
use crate::config::{OtlpEndpoint, Ratio};
use crate::seams::{random, threads};

mod export;

/// The request headers with the caller's trace context.
pub const HEADERS: [&str; 2] = ["traceparent", "tracestate"];

/// The timeout for sending spans to the collector.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for sending the last spans when the node stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// A longer `tracestate` is not forwarded. The specification requires no more.
const MAX_TRACESTATE_BYTES: usize = 512;
/// The protocol in the spans of forwarded operations.
const PEER_PROTOCOL: &str = "peer";

/// The export of traces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tracing {
    /// The collector.
    pub endpoint: OtlpEndpoint,
    /// The sampling ratio of operations that do not belong to a trace yet.
    pub sampling: Ratio,
}

/// Records spans if tracing is enabled.
pub struct Traces {
    enabled: Option<ActiveTracer>,
}

struct ActiveTracer {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    headers: TraceContextPropagator,
    sampling: Ratio,
}

/// The trace that an operation belongs to.
#[derive(Debug, Clone, Default)]
pub enum Trace {
    /// No trace yet.
    #[default]
    None,
    NotSampled,
    /// A sampled trace, with the parent span.
    Sampled(Box<SpanContext>),
}

/// A recorded span, from its start until [`Span::end`].
pub struct Span {
    span: opentelemetry_sdk::trace::Span,
}

impl Traces {
    /// Tracing disabled.
    pub(crate) fn off() -> Self {
        Self { enabled: None }
    }

    /// Starts tracing if the configuration has a collector. `node` is the display name of this
    /// node. Must be called within a Tokio runtime.
    pub fn start(tracing: Option<&Tracing>, node: &str, registry: &Registry) -> Result<Self, TracesError> {
        let flow = SpanMetrics::register(registry);
        let Some(tracing) = tracing else { return Ok(Self::off()) };
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_endpoint(tracing.endpoint.as_str())
            .with_timeout(EXPORT_TIMEOUT)
            .build()?;
        let resource = Resource::builder()
            .with_service_name("trilith")
            .with_attributes([
                KeyValue::new("service.instance.id", node.to_owned()),
                KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            ])
            .build();
        let provider = SdkTracerProvider::builder()
            .with_resource(resource)
            // Spans are only created for traces that are sampled.
            .with_sampler(Sampler::AlwaysOn)
            .with_id_generator(Ids)
            .with_span_processor(BoundedProcessor::new(exporter, flow))
            .build();
        let tracer = provider.tracer("trilith-node");
        let headers = TraceContextPropagator::new();
        Ok(Self { enabled: Some(ActiveTracer { provider, tracer, headers, sampling: tracing.sampling }) })
    }

    /// Reads the trace context of a client's request from its headers.
    pub fn from_headers<'a>(&self, header: impl Fn(&str) -> Option<&'a str>) -> Trace {
        match &self.enabled {
            Some(on) => on.parse(header).unwrap_or_default(),
            None => Trace::None,
        }
    }

    /// Reads the trace context of a forwarded request. Without one the request is not recorded.
    pub fn from_forwarded(&self, context: Option<&TraceContext>) -> Trace {
        let (Some(on), Some(context)) = (&self.enabled, context) else { return Trace::NotSampled };
        let header = |name: &str| match name {
            "traceparent" => Some(context.traceparent.as_str()),
            _ => Some(context.tracestate.as_str()).filter(|state| !state.is_empty()),
        };
        on.parse(header).unwrap_or(Trace::NotSampled)
    }

    /// The trace context for a request to another node.
    pub fn context_to_forward(&self, trace: &Trace) -> Option<TraceContext> {
        let (Some(on), Trace::Sampled(span)) = (&self.enabled, trace) else { return None };
        let mut injected = InjectedContext::default();
        on.headers.inject_context(&parent_context(span), &mut injected);
        Some(injected.0)
    }

    /// Starts the span of a client operation, if it is recorded.
    pub fn begin(
        &self,
        trace: &Trace,
        protocol: &'static str,
        operation: Operation,
        table: &str,
    ) -> Option<Span> {
        let on = self.enabled.as_ref()?;
        match trace {
            Trace::NotSampled => None,
            Trace::None if on.sampling.misses(random::next_u64()) => None,
            Trace::None => Some(on.span(&Context::new(), protocol, operation, table)),
            Trace::Sampled(caller) => Some(on.span(&parent_context(caller), protocol, operation, table)),
        }
    }

    /// Starts the span of an operation that another node forwarded.
    pub fn begin_forwarded(
        &self,
        trace: &Trace,
        operation: Operation,
        table: impl FnOnce() -> String,
    ) -> Option<Span> {
        let (Some(on), Trace::Sampled(caller)) = (&self.enabled, trace) else { return None };
        Some(on.span(&parent_context(caller), PEER_PROTOCOL, operation, &table()))
    }

    /// Sends the remaining spans, within a timeout.
    pub async fn stop(&self) {
        let Some(on) = &self.enabled else { return };
        let provider = on.provider.clone();
        // Spans that are still queued after the timeout are lost.
        let _ = threads::blocking(move || provider.shutdown_with_timeout(SHUTDOWN_TIMEOUT)).await;
    }
}

impl ActiveTracer {
    fn parse<'a>(&self, header: impl Fn(&str) -> Option<&'a str>) -> Option<Trace> {
        let traceparent = header("traceparent")?;
        let tracestate = header("tracestate").filter(|state| state.len() <= MAX_TRACESTATE_BYTES);
        let headers = Headers { traceparent, tracestate };
        let context = self.headers.extract_with_context(&Context::new(), &headers);
        let span = context.span().span_context().clone();
        if !span.is_valid() {
            return None;
        }
        Some(if span.is_sampled() { Trace::Sampled(Box::new(span)) } else { Trace::NotSampled })
    }

    fn span(&self, parent: &Context, protocol: &'static str, operation: Operation, table: &str) -> Span {
        let builder =
            SpanBuilder::from_name(operation.label()).with_kind(SpanKind::Server).with_attributes([
                KeyValue::new("trilith.protocol", protocol),
                KeyValue::new("trilith.operation", operation.label()),
                KeyValue::new("trilith.table", table.to_owned()),
            ]);
        Span { span: self.tracer.build_with_context(builder, parent) }
    }
}

impl Span {
    /// The trace context for child spans.
    pub fn trace(&self) -> Trace {
        Trace::Sampled(Box::new(self.span.span_context().clone()))
    }

    /// Adds an attribute.
    pub fn set_attribute(&mut self, name: &'static str, value: impl Into<opentelemetry::Value>) {
        self.span.set_attribute(KeyValue::new(name, value));
    }

    pub fn end(mut self, outcome: Outcome) {
        self.set_attribute("trilith.outcome", outcome.label());
        if matches!(outcome, Outcome::Failed | Outcome::Unknown) {
            self.span.set_status(Status::error(outcome.label()));
        }
        self.span.end();
    }
}

fn parent_context(span: &SpanContext) -> Context {
    Context::new().with_remote_span_context(span.clone())
}

/// Generates ids from the node's own source of randomness, so that simulations are deterministic.
#[derive(Debug)]
struct Ids;

impl IdGenerator for Ids {
    fn new_trace_id(&self) -> TraceId {
        let halves = [random::next_u64(), random::next_u64()];
        TraceId::from(u128::from(halves[0]) << 64 | u128::from(halves[1]))
    }

    fn new_span_id(&self) -> SpanId {
        SpanId::from(random::next_u64())
    }
}

/// The headers in the form that the propagator reads.
struct Headers<'a> {
    traceparent: &'a str,
    tracestate: Option<&'a str>,
}

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        match key {
            "traceparent" => Some(self.traceparent),
            "tracestate" => self.tracestate,
            _ => None,
        }
    }

    fn keys(&self) -> Vec<&str> {
        HEADERS.to_vec()
    }
}

/// The trace context that the propagator writes.
#[derive(Default)]
struct InjectedContext(TraceContext);

impl Injector for InjectedContext {
    fn set(&mut self, key: &str, value: String) {
        match key {
            "traceparent" => self.0.traceparent = value,
            "tracestate" => self.0.tracestate = value,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
