//! What the replicas of a node have, including the entries that they have not applied. A recovery commits those too.

use std::io;
use std::pin::pin;

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use internal::{CommandBatch, GroupReport, command};
use meta::MetaState;
use openraft::EntryPayload;
use placement::PartitionId;
use prost::Message as _;
use raft_log::type_config::position_of;
use state_machine::LogPosition;

use super::Groups;
use crate::Group;
use crate::group_state::{Bootstrap, GroupState};

impl Groups {
    /// Describes all replicas, as [`internal::InventoryResponse`] needs them.
    pub async fn inventory(&self) -> io::Result<Vec<GroupReport>> {
        let mut replicas = Vec::new();
        for group in self.all() {
            let report = group.report();
            let mut entries = pin!(self.commands_from(&group, report.applied_index + 1)?);
            while let Some((_, commands)) = entries.try_next().await? {
                replicas.extend(split_children(commands)?.map(|partition| GroupReport {
                    partition,
                    descriptor: report.descriptor,
                    ..GroupReport::default()
                }));
            }
            replicas.push(report);
        }
        replicas.extend(self.damaged().into_iter().map(|stopped| GroupReport {
            partition: stopped.group.0,
            replica: stopped.replica.0,
            ..GroupReport::default()
        }));
        Ok(replicas)
    }

    /// The metadata with which this node would continue alone.
    pub async fn meta_state_after_log(&self, meta: &Group) -> io::Result<MetaState> {
        let engine = &*self.parts.engine;
        let mut state = GroupState::load(PartitionId::META, &Bootstrap::Meta, &*engine.pin())?;
        let first = state.progress().applied.map_or(0, |applied| applied.index + 1);
        let mut entries = pin!(self.commands_from(meta, first)?);
        while let Some((position, commands)) = entries.try_next().await? {
            state.apply(position, Some(commands), engine).map_err(io::Error::other)?;
        }
        match state {
            GroupState::Meta(meta) => Ok(meta.state),
            GroupState::Partition(_) => Err(io::Error::other("the meta group has the state of a partition")),
        }
    }

    /// The entries with commands, from an index to the present end of the log.
    fn commands_from(
        &self,
        group: &Group,
        first: u64,
    ) -> io::Result<impl Stream<Item = io::Result<(LogPosition, Bytes)>> + use<>> {
        let log = self.parts.log.store(group.group, group.replica)?;
        Ok(log.entries_from(first).try_filter_map(async |entry| match entry.payload {
            EntryPayload::Normal(commands) => Ok(Some((position_of(&entry.log_id), commands.0))),
            EntryPayload::Blank | EntryPayload::Membership(_) => Ok(None),
        }))
    }
}

/// The partitions that the commands of an entry split off.
fn split_children(commands: Bytes) -> io::Result<impl Iterator<Item = u64>> {
    let commands = CommandBatch::decode(commands).map_err(io::Error::other)?.commands;
    Ok(commands.into_iter().filter_map(|command| match command.command? {
        command::Command::Split(split) => Some(split.child),
        _ => None,
    }))
}
