//! Reads the state of a node's container from the status of its pod.

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::cluster::objects::pod::CONTAINER;
use crate::cluster::observed::CurrentRun;

/// After this many restarts, a container that is not ready counts as crashing.
const CRASH_LOOP_RESTARTS: i32 = 2;
/// A container that ran longer than this, in seconds, does not count as crashing: a machine may have
/// restarted. Kubernetes counts the restarts of a pod since its creation.
const MAX_CRASH_LOOP_RUN_SECONDS: i64 = 3_600;
/// The number of log lines of a crashed container that are quoted.
const QUOTED_LOG_LINES: usize = 3;

/// What Kubernetes reports about the container of a node. The fields are those of the observed pod.
#[derive(Debug, Default)]
pub struct Container {
    pub never_ran: bool,
    pub running: Option<CurrentRun>,
    pub crashed_after: Option<i64>,
    pub problem: String,
    pub lacks_image: bool,
    /// Whether it has exited without an error.
    pub has_completed: bool,
}

pub fn read(pod: &core::Pod, scheduled: Option<&core::PodCondition>) -> Container {
    if let Some(unscheduled) = scheduled.filter(|condition| condition.status == "False") {
        let why = unscheduled.message.clone().or_else(|| unscheduled.reason.clone()).unwrap_or_default();
        let problem = format!("it cannot be scheduled: {why}");
        return Container { never_ran: true, problem, ..Container::default() };
    }
    let status = pod.status.as_ref();
    let containers = status.and_then(|status| status.container_statuses.as_ref());
    let Some(node) = containers.and_then(|all| all.iter().find(|one| one.name == CONTAINER)) else {
        let pending = status.is_none_or(|status| status.phase.as_deref() == Some("Pending"));
        return Container { never_ran: pending, ..Container::default() };
    };
    let state = node.state.as_ref();
    let waiting = state.and_then(|state| state.waiting.as_ref());
    let reason = waiting.map(|waiting| waiting.reason.as_deref().unwrap_or_default());
    let detail = waiting.and_then(|waiting| waiting.message.as_deref()).unwrap_or_default();
    let last = last_crash(node, reason == Some("CrashLoopBackOff"));
    let crash = last.map_or_else(String::new, |last| describe_crash(pod, last));
    let (never_ran, problem) = match reason {
        // Between two crashes the container runs for a moment. The problem is still the same.
        None | Some("CrashLoopBackOff") => (false, crash),
        Some("" | "ContainerCreating" | "PodInitializing") => (node.restart_count == 0, crash),
        // Kubernetes alternates between these two reasons, with the same cause in both.
        Some("ErrImagePull" | "ImagePullBackOff") => {
            let cause = detail.split_once("ErrImagePull: ").map_or(detail, |(_, cause)| cause);
            (true, format!("ImagePullBackOff: {cause}"))
        }
        Some(other) => (true, format!("{other}: {detail}")),
    };
    let running = state.and_then(|state| state.running.as_ref());
    Container {
        never_ran,
        running: running.map(|running| CurrentRun {
            since: seconds(running.started_at.as_ref()),
            has_started: node.started != Some(false),
        }),
        crashed_after: last.map(run_seconds),
        problem,
        lacks_image: matches!(reason, Some("ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull")),
        has_completed: state
            .and_then(|state| state.terminated.as_ref())
            .is_some_and(|exit| exit.exit_code == 0),
    }
}

/// The last exit of a container that crashes again and again. `backs_off` is whether Kubernetes
/// delays its restart for that reason.
pub fn last_crash(node: &core::ContainerStatus, backs_off: bool) -> Option<&core::ContainerStateTerminated> {
    // Kubernetes moves an exit to the last state when it restarts the container.
    let states = [node.state.as_ref(), node.last_state.as_ref()];
    let last = states.into_iter().flatten().find_map(|state| state.terminated.as_ref())?;
    let repeats = node.restart_count >= CRASH_LOOP_RESTARTS
        && last.exit_code != 0
        && run_seconds(last) <= MAX_CRASH_LOOP_RUN_SECONDS;
    (backs_off || (repeats && !node.ready)).then_some(last)
}

fn run_seconds(exit: &core::ContainerStateTerminated) -> i64 {
    seconds(exit.finished_at.as_ref()) - seconds(exit.started_at.as_ref())
}

fn seconds(time: Option<&Time>) -> i64 {
    time.map_or(0, |time| time.0.as_second())
}

/// Why a container exited. The text stays the same while the cause does.
fn describe_crash(pod: &core::Pod, exit: &core::ContainerStateTerminated) -> String {
    if exit.reason.as_deref() == Some("OOMKilled") {
        let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let node = containers.find(|container| container.name == CONTAINER);
        let limits = node.and_then(|node| node.resources.as_ref()?.limits.as_ref());
        return match limits.and_then(|limits| limits.get("memory")) {
            Some(limit) => format!(
                "OOMKilled: it needs more than its memory limit of {}: raise resources.limits.memory of the pool",
                limit.0
            ),
            None => {
                "OOMKilled: its machine has too little memory: raise resources.requests.memory of the pool"
                    .to_owned()
            }
        };
    }
    let code = exit.exit_code;
    match last_log_lines(exit.message.as_deref().unwrap_or_default()) {
        lines if lines.is_empty() => format!("CrashLoopBackOff: it exited with status {code}"),
        lines => format!("CrashLoopBackOff: it exited with status {code}: {lines}"),
    }
}

/// The last log lines of a container, from its termination message. Of a line in JSON, only the
/// texts remain: its time would be another one after each crash.
fn last_log_lines(message: &str) -> String {
    let text = |line: &str| match serde_json::from_str(line) {
        Ok(serde_json::Value::Object(fields)) => {
            let texts = ["message", "error"].into_iter().filter_map(|name| fields.get(name)?.as_str());
            texts.collect::<Vec<_>>().join(": ")
        }
        _ => line.trim().to_owned(),
    };
    let mut lines: Vec<String> = message.lines().map(text).filter(|line| !line.is_empty()).collect();
    let shown = lines.split_off(lines.len().saturating_sub(QUOTED_LOG_LINES));
    shown.join("; ")
}
