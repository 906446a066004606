//! The values of enums as users see and type them: without their prefix, and in lower case.

use crate::v1::{IndexType, MoveStage, NodeState, cluster_event, event, grant, problem, status_response};

macro_rules! names {
    ($($enum:ty: $prefix:literal,)*) => {$(
        impl $enum {
            /// The name for users.
            pub fn name(self) -> String {
                self.as_str_name().trim_start_matches($prefix).to_ascii_lowercase()
            }

            /// The value with this name, in any case.
            pub fn from_name(name: &str) -> Option<Self> {
                Self::from_str_name(&[$prefix, &name.to_ascii_uppercase()].concat())
            }
        }
    )*};
}

names! {
    IndexType: "INDEX_TYPE_",
    MoveStage: "MOVE_STAGE_",
    NodeState: "NODE_STATE_",
    cluster_event::Kind: "KIND_",
    event::Kind: "KIND_",
    grant::Right: "RIGHT_",
    problem::Kind: "KIND_",
    problem::Severity: "SEVERITY_",
    status_response::Health: "HEALTH_",
}
