//! Finds the container that keeps a pod from starting or from being ready, if it is not that of the
//! node.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

use super::container::last_crash;
use crate::cluster::objects::pod::CONTAINER;

/// The problem of a container that the spec has added. The text stays the same while the cause does.
pub fn problem(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let all = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let mut added = all.filter(|container| container.name != CONTAINER);
    added.find_map(|container| Some(format!("container {}: {}", container.name, problem_of(container)?)))
}

fn problem_of(container: &ContainerStatus) -> Option<String> {
    let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
    let reason = waiting.and_then(|waiting| waiting.reason.as_deref()).unwrap_or_default();
    match reason {
        "" | "ContainerCreating" | "PodInitializing" | "CrashLoopBackOff" => {
            let exit = last_crash(container, reason == "CrashLoopBackOff")?;
            Some(format!("it exited with status {}", exit.exit_code))
        }
        "ErrImagePull" | "ImagePullBackOff" => Some("its image cannot be pulled".to_owned()),
        other => Some(format!("it cannot start: {other}")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn of(list: &str, state: Value, restarts: i32) -> Option<String> {
        let status = |name: &str, state: Value, restarts: i32| {
            json!({
                "name": name, "image": "", "imageID": "", "ready": false, "restartCount": restarts,
                "state": state, "lastState": { "terminated": { "exitCode": 3 } },
            })
        };
        let node = status(CONTAINER, json!({ "waiting": { "reason": "CrashLoopBackOff" } }), 9);
        let mut statuses = json!({ "containerStatuses": [node], "initContainerStatuses": [] });
        statuses[list].as_array_mut().unwrap().push(status("log-shipper", state, restarts));
        problem(&serde_json::from_value(json!({ "status": statuses })).unwrap())
    }

    #[test]
    fn a_failing_container_of_the_spec_is_named() {
        let waiting = |reason: &str| json!({ "waiting": { "reason": reason } });
        for list in ["containerStatuses", "initContainerStatuses"] {
            let crashed = Some("container log-shipper: it exited with status 3".to_owned());
            assert_eq!(of(list, waiting("CrashLoopBackOff"), 1), crashed);
            assert_eq!(of(list, json!({ "running": {} }), 2), crashed, "between two crashes");
            assert_eq!(of(list, json!({ "running": {} }), 1), None);
            assert_eq!(of(list, waiting("PodInitializing"), 0), None);
            let missing = of(list, waiting("ErrImagePull"), 0);
            assert_eq!(missing.as_deref(), Some("container log-shipper: its image cannot be pulled"));
            assert_eq!(of(list, waiting("ImagePullBackOff"), 0), missing);
        }
    }
}
