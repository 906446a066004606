//! Follows the readiness of the node: reports it to gRPC health checks, and disconnects the clients of a node
//! that is cut off. A load balancer never moves existing connections.

use std::sync::Arc;
use std::time::Duration;

use instance::{Node, NotReady};
use proto::v1::kv_server::SERVICE_NAME;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::connections::Connections;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A node that is cut off disconnects its clients after each this many checks, which take 7 s. Kubernetes
/// needs 6 s to notice that it is not ready, so they connect to other nodes. Those that return cannot wait
/// for ever, but can still make stale reads and admin calls.
const CHECKS_UNTIL_DISCONNECT: u64 = 28;

/// Runs until the node begins to shut down.
pub(crate) async fn follow(node: Arc<Node>, reporter: HealthReporter, connections: Vec<Arc<Connections>>) {
    let mut previous = None;
    let mut cut_off_checks = 0_u64;
    loop {
        let readiness = node.ready();
        if previous.as_ref() != Some(&readiness) {
            match &readiness {
                Ok(()) => tracing::info!("this node is ready"),
                Err(NotReady::CutOff(why)) if previous == Some(Ok(())) => {
                    tracing::warn!(%why, "this node is not ready");
                }
                Err(why) => tracing::debug!(%why, "this node is not ready"),
            }
            report(&reporter, readiness.is_ok()).await;
        }
        match &readiness {
            Err(NotReady::ShuttingDown) => return,
            Err(NotReady::CutOff(_)) => {
                cut_off_checks += 1;
                if cut_off_checks.is_multiple_of(CHECKS_UNTIL_DISCONNECT) {
                    connections.iter().for_each(|connections| connections.disconnect_all());
                    node.interrupt_client_streams();
                }
            }
            _ => cut_off_checks = 0,
        }
        previous = Some(readiness);
        node.leaving.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await;
    }
}

/// Sets the health of the whole server, and of the service `KV`. `Admin` is needed most when they fail.
pub(crate) async fn report(reporter: &HealthReporter, is_ready: bool) {
    let status = if is_ready { ServingStatus::Serving } else { ServingStatus::NotServing };
    for service in ["", SERVICE_NAME] {
        reporter.set_service_status(service, status).await;
    }
}
