use super::*;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CALLER: &str = "b7ad6b7169203331";

fn started(sampling: Ratio) -> Traces {
    // There is no collector at this address, and none is needed.
    let endpoint = "http://127.0.0.1:9".parse().unwrap();
    Traces::start(Some(&Tracing { endpoint, sampling }), "node-1", &Registry::default()).unwrap()
}

fn asked(traces: &Traces, traceparent: &str, tracestate: &str) -> Trace {
    traces.from_headers(|name| match name {
        "traceparent" => Some(traceparent),
        "tracestate" => Some(tracestate),
        _ => None,
    })
}

fn begin(traces: &Traces, trace: &Trace) -> Option<Span> {
    traces.begin(trace, "grpc", Operation::Put, "default")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operation_is_recorded_if_the_callers_trace_is_sampled() {
    let traces = started(Ratio::percent(100));
    let caller = asked(&traces, &format!("00-{TRACE}-{CALLER}-01"), "");
    let span = begin(&traces, &caller).unwrap();
    let context = traces.context_to_forward(&span.trace()).unwrap();
    assert!(context.traceparent.starts_with(&format!("00-{TRACE}-")) && context.traceparent.ends_with("-01"));
    assert!(!context.traceparent.contains(CALLER), "the parent is the operation's span, not the caller's");
    assert!(
        traces.begin_forwarded(&traces.from_forwarded(Some(&context)), Operation::Put, String::new).is_some()
    );

    let unrecorded = asked(&traces, &format!("00-{TRACE}-{CALLER}-00"), "");
    assert!(begin(&traces, &unrecorded).is_none());
    assert!(traces.context_to_forward(&unrecorded).is_none());
    assert!(traces.begin_forwarded(&traces.from_forwarded(None), Operation::Put, String::new).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn operations_without_a_callers_trace_are_sampled() {
    assert!(begin(&started(Ratio::percent(100)), &Trace::None).is_some());
    assert!(begin(&started(Ratio::percent(0)), &Trace::None).is_none());
    let sampled = format!("00-{TRACE}-{CALLER}-01");
    let traces = started(Ratio::percent(0));
    assert!(begin(&traces, &asked(&traces, &sampled, "")).is_some(), "the caller decides");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_headers_are_ignored() {
    let traces = started(Ratio::percent(0));
    for bad in
        ["", "00", "no trace", &format!("00-{TRACE}-0000000000000000-01"), &format!("ff-{TRACE}-{CALLER}-01")]
    {
        assert!(matches!(asked(&traces, bad, ""), Trace::None), "{bad}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tracestate_is_forwarded_unless_it_is_too_long() {
    let traces = started(Ratio::percent(0));
    let forwarded = |state: &str| {
        let caller = asked(&traces, &format!("00-{TRACE}-{CALLER}-01"), state);
        traces.context_to_forward(&begin(&traces, &caller).unwrap().trace()).unwrap().tracestate
    };
    assert_eq!(forwarded("rojo=00f067aa0ba902b7"), "rojo=00f067aa0ba902b7");
    assert_eq!(forwarded(&format!("long={}", "x".repeat(MAX_TRACESTATE_BYTES))), "");
}

#[test]
fn headers_are_not_read_while_tracing_is_disabled() {
    let traces = Traces::off();
    let trace = traces.from_headers(|_| panic!("no header should be read"));
    assert!(begin(&traces, &trace).is_none() && traces.context_to_forward(&trace).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_collector_spans_are_dropped_and_counted() {
    let registry = Registry::default();
    let endpoint = "http://127.0.0.1:9".parse().unwrap();
    let tracing = Tracing { endpoint, sampling: Ratio::percent(100) };
    let traces = Traces::start(Some(&tracing), "node-1", &registry).unwrap();
    let count = export::MAX_QUEUED_SPANS as u64 * 2;
    for _ in 0..count {
        begin(&traces, &Trace::None).unwrap().end(Outcome::Done);
    }
    let metric = |name: &str| -> u64 {
        let text = registry.text();
        let line = text.lines().find(|line| line.starts_with(&format!("{name} "))).unwrap();
        line.rsplit(' ').next().unwrap().parse().unwrap()
    };
    let waiting = metric("trilith_trace_spans_queued");
    let dropped = metric("trilith_trace_spans_dropped_total");
    assert!(waiting <= export::MAX_QUEUED_SPANS as u64, "{waiting}");
    assert!(dropped >= 1, "{dropped}");
    assert_eq!(metric("trilith_trace_spans_sent_total"), 0);
}
