//! Rejected commands of the meta group. A rejected command changes nothing.

use internal::{MetaRejection, RejectionKind};
use placement::convert::BadMessage;
use placement::{ClusterId, NodeId, PartitionId, TableName};
use proto::v1::error_detail::Detail;
use proto::v1::{AlreadyExists, Failure, Limit, OverLimit, Reason, UnknownTable, WrongCluster};

/// The reason for a rejection, with a hint what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    /// The command is invalid.
    #[error("{0}")]
    Invalid(String),
    /// No cluster was created yet.
    #[error("the cluster is not initialised: run `trilith cluster init`")]
    NotInitialised,
    /// The command is for another cluster.
    #[error("this is cluster {actual}, not {expected}: a cluster can be created only once")]
    OtherCluster {
        /// The cluster in the command.
        expected: ClusterId,
        /// This cluster.
        actual: ClusterId,
    },
    /// The node does not exist.
    #[error("there is no node {0} in this cluster: `trilith cluster nodes` lists them")]
    UnknownNode(NodeId),
    #[error(
        "node {0} was removed from this cluster permanently: join with an empty data folder, which creates a new node id"
    )]
    NodeRemoved(NodeId),
    /// Another node has the same name.
    #[error("node {holder} already has the name {name}: choose another name, or remove that node first")]
    NodeNameTaken {
        name: String,
        /// The node that has it.
        holder: NodeId,
    },
    /// The node still has replicas that would be lost.
    #[error("{name} still has {what}: drain it first, and wait until it is drained")]
    NodeNotEmpty {
        /// The node's name.
        name: String,
        /// What it still has, as text.
        what: String,
    },
    /// The state of the node does not allow the change.
    #[error("{0}")]
    NodeState(String),
    /// A table with the name exists and is different, or has no owner to compare.
    #[error("table {name} already exists{difference}")]
    TableExists {
        name: TableName,
        /// The difference from the request, beginning with a comma; may be empty.
        difference: String,
    },
    /// The table belongs to another owner.
    #[error("table {name} belongs to {owner}: choose another name")]
    NameTaken { name: TableName, owner: String },
    /// The table does not exist.
    #[error("there is no table {0}: `trilith table list` lists them")]
    UnknownTable(TableName),
    /// There are not enough nodes: replicas of a partition never share a node.
    #[error(
        "{wanted} replicas need {wanted} serving nodes, but there are only {serving}: add nodes, or use fewer replicas"
    )]
    TooFewNodes {
        /// The requested number of replicas.
        wanted: u32,
        /// The number of serving nodes.
        serving: u32,
    },
    #[error("the {} is {actual}; the limit is {limit}", what.description())]
    LimitExceeded {
        /// What is limited.
        what: Limit,
        limit: u64,
        /// The number that the command would lead to.
        actual: u64,
    },
    /// The nodes have no memory for more replicas.
    #[error("{0}: raise the memory limit, add nodes, or use fewer partitions")]
    NoRoom(String),
    /// The partition does not exist.
    #[error("there is no partition {0}: read the map again")]
    UnknownPartition(PartitionId),
    /// The map has changed since the decision.
    #[error("{0}: read the map again and make a new plan")]
    MapChanged(String),
    /// The map does not allow the move.
    #[error("{0}")]
    MoveRejected(String),
    /// The partition cannot be split now.
    #[error("{0}")]
    SplitRejected(String),
    /// The partitions cannot be merged now.
    #[error("{0}")]
    MergeRejected(String),
    /// The move does not exist, or its record was already removed.
    #[error("there is no move {0}: `trilith rebalance` lists all moves")]
    UnknownMove(u64),
    /// The move is at another stage.
    #[error("{0}")]
    MoveStage(String),
    /// The replicas of the meta group have changed since the decision.
    #[error("{0}")]
    MetaChanged(String),
    /// The cluster version cannot be activated.
    #[error("{0}")]
    VersionRejected(String),
    /// The settings have changed in the meantime.
    #[error("the settings were changed: they have version {actual}, not {expected}; read them again")]
    SettingsChanged {
        /// The expected version.
        expected: u64,
        /// The current version.
        actual: u64,
    },
    /// The user does not exist.
    #[error("there is no user {0:?}: `trilith user list` lists them")]
    UnknownUser(String),
    /// A cluster runs one job at a time.
    #[error("the job {0} is still running: wait until it ends")]
    JobRunning(String),
    /// The state of a table's restore does not allow this.
    #[error("{0}")]
    TableRestore(String),
    /// The partitions or nodes have changed since the recovery was planned.
    #[error("{0}: plan the recovery again")]
    RecoveryRejected(String),
    /// The setting is declared elsewhere, which would overwrite the change.
    #[error("{name} is declared in {declared_in}: change it there")]
    SettingDeclared {
        /// The setting.
        name: String,
        /// Where it is declared.
        declared_in: String,
    },
}

impl Rejection {
    /// The kind, for programs.
    pub(crate) fn kind(&self) -> RejectionKind {
        match self {
            Self::Invalid(_) => RejectionKind::Invalid,
            Self::NotInitialised => RejectionKind::NotInitialised,
            Self::OtherCluster { .. } => RejectionKind::OtherCluster,
            Self::UnknownNode(_) => RejectionKind::UnknownNode,
            Self::NodeRemoved(_) => RejectionKind::NodeRemoved,
            Self::NodeNameTaken { .. } => RejectionKind::NodeNameTaken,
            Self::NodeNotEmpty { .. } => RejectionKind::NodeNotEmpty,
            Self::NodeState(_) => RejectionKind::NodeState,
            Self::TableExists { .. } => RejectionKind::TableExists,
            Self::NameTaken { .. } => RejectionKind::NameTaken,
            Self::UnknownTable(_) => RejectionKind::UnknownTable,
            Self::TooFewNodes { .. } => RejectionKind::TooFewNodes,
            Self::LimitExceeded { .. } => RejectionKind::LimitExceeded,
            Self::NoRoom(_) => RejectionKind::NoRoom,
            Self::UnknownPartition(_) => RejectionKind::UnknownPartition,
            Self::MapChanged(_) => RejectionKind::MapChanged,
            Self::MoveRejected(_) => RejectionKind::MoveRejected,
            Self::SplitRejected(_) => RejectionKind::SplitRejected,
            Self::MergeRejected(_) => RejectionKind::MergeRejected,
            Self::UnknownMove(_) => RejectionKind::UnknownMove,
            Self::MoveStage(_) => RejectionKind::MoveStage,
            Self::MetaChanged(_) => RejectionKind::MetaChanged,
            Self::VersionRejected(_) => RejectionKind::VersionRejected,
            Self::SettingsChanged { .. } => RejectionKind::SettingsChanged,
            Self::SettingDeclared { .. } => RejectionKind::SettingDeclared,
            Self::UnknownUser(_) => RejectionKind::UnknownUser,
            Self::JobRunning(_) => RejectionKind::JobRunning,
            Self::TableRestore(_) => RejectionKind::TableRestore,
            Self::RecoveryRejected(_) => RejectionKind::RecoveryRejected,
        }
    }

    fn reason(&self) -> Reason {
        match self {
            Self::Invalid(_) => Reason::InvalidRequest,
            Self::UnknownTable(_) => Reason::UnknownTable,
            Self::OtherCluster { .. } => Reason::WrongCluster,
            Self::UnknownNode(_)
            | Self::UnknownPartition(_)
            | Self::UnknownMove(_)
            | Self::UnknownUser(_) => Reason::NotFound,
            Self::NodeNameTaken { .. } | Self::TableExists { .. } | Self::NameTaken { .. } => {
                Reason::AlreadyExists
            }
            Self::LimitExceeded { .. } => Reason::OverLimit,
            Self::NoRoom(_) => Reason::NoRoomForReplicas,
            Self::MapChanged(_) | Self::MetaChanged(_) | Self::SettingsChanged { .. } => Reason::Conflict,
            Self::NotInitialised
            | Self::NodeRemoved(_)
            | Self::NodeNotEmpty { .. }
            | Self::NodeState(_)
            | Self::TooFewNodes { .. }
            | Self::MoveRejected(_)
            | Self::SplitRejected(_)
            | Self::MergeRejected(_)
            | Self::MoveStage(_)
            | Self::SettingDeclared { .. }
            | Self::JobRunning(_)
            | Self::TableRestore(_)
            | Self::RecoveryRejected(_)
            | Self::VersionRejected(_) => Reason::FailedPrecondition,
        }
    }

    fn detail(&self) -> Option<Detail> {
        match self {
            Self::OtherCluster { expected, actual } => Some(Detail::WrongCluster(WrongCluster {
                expected: actual.to_bytes().to_vec().into(),
                actual: expected.to_bytes().to_vec().into(),
            })),
            Self::NodeNameTaken { name, .. } => {
                Some(Detail::AlreadyExists(AlreadyExists { what: format!("node {name}") }))
            }
            Self::TableExists { name, .. } | Self::NameTaken { name, .. } => {
                Some(Detail::AlreadyExists(AlreadyExists { what: format!("table {name}") }))
            }
            Self::UnknownTable(name) => Some(Detail::UnknownTable(UnknownTable { table: name.to_string() })),
            Self::LimitExceeded { what, limit, actual } => {
                Some(Detail::OverLimit(OverLimit { what: (*what).into(), limit: *limit, actual: *actual }))
            }
            _ => None,
        }
    }

    pub(crate) fn to_failure(&self) -> Failure {
        let failure = Failure::new(self.reason(), self.to_string());
        match self.detail() {
            Some(detail) => failure.with_detail(detail),
            None => failure,
        }
    }

    /// The rejection as part of a result message.
    pub(crate) fn to_message(&self) -> MetaRejection {
        MetaRejection { kind: self.kind().into(), failure: Some(self.to_failure()) }
    }
}

impl From<BadMessage> for Rejection {
    fn from(bad: BadMessage) -> Self {
        Self::Invalid(bad.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_has_a_kind_a_code_and_a_reason() {
        let name = TableName::parse("orders").unwrap();
        let message = Rejection::UnknownTable(name.clone()).to_message();
        assert_eq!(message.kind(), RejectionKind::UnknownTable);
        let failure = message.failure.unwrap();
        assert_eq!(failure.reason(), Reason::UnknownTable);
        assert!(
            matches!(failure.details(), Some(Detail::UnknownTable(unknown)) if unknown.table == "orders")
        );

        let taken = Rejection::NameTaken { name, owner: "uid-1".to_owned() };
        assert_eq!(taken.to_message().kind(), RejectionKind::NameTaken);
        assert_eq!(taken.to_string(), "table orders belongs to uid-1: choose another name");
    }
}
