//! The rotation of a password. Its state is in annotations of the user's Secret, so that it changes together
//! with the password. Pure.

use std::time::Duration;

use crds::KVUser;
use crds::annotations::ROTATE_PASSWORD;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::secret::password;

/// On the Secret, while the previous password is valid: when it was replaced.
const ROTATED_AT: &str = "kv.trilith.dev/rotated-at";

/// Whether the user asks for another password than that in its Secret.
pub fn is_requested(user: &KVUser, present: &Secret) -> bool {
    let request = user.annotations().get(ROTATE_PASSWORD);
    request.is_some() && request != present.annotations().get(ROTATE_PASSWORD)
}

/// Records the state of the rotation in the next Secret. Returns when the previous password expires. None:
/// only the current one is valid.
pub fn record(
    user: &KVUser,
    present: Option<&Secret>,
    next: &mut Secret,
    grace_period: Duration,
    now: Timestamp,
) -> Option<Timestamp> {
    if let Some(request) = user.annotations().get(ROTATE_PASSWORD) {
        next.annotations_mut().insert(ROTATE_PASSWORD.to_owned(), request.clone());
    }
    let current = password(next)?;
    // The status has whole seconds.
    let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
    let rotated_at: Timestamp = match present {
        Some(present) if password(present)? == current => {
            present.annotations().get(ROTATED_AT)?.parse().ok()?
        }
        Some(_) => now,
        // Clients still use the password of a deleted Secret.
        None => user.status.as_ref()?.binding.is_some().then_some(now)?,
    };
    let expires_at = rotated_at.checked_add(grace_period).unwrap_or(Timestamp::MAX);
    if expires_at <= now {
        return None;
    }
    next.annotations_mut().insert(ROTATED_AT.to_owned(), rotated_at.to_string());
    Some(expires_at)
}
