//! Checks that this build has the assertions of openraft. Only Cargo's profile enables them, and a
//! run without them would pass all the same.

use std::error::Error;
use std::panic::{self, catch_unwind};
use std::sync::LazyLock;
use std::time::Duration;

use futures::{StreamExt, executor, stream};
use openraft::errors::RPCError;
use openraft::network::{NetAppend, RPCOption, stream_append_sequential};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use raft_log::type_config::{LogId, TypeConfig, Vote};
use validit::{Valid, Validate};

static ARE_ENABLED: LazyLock<bool> = LazyLock::new(|| {
    // The expected panics are not printed.
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let are_enabled =
        catch_unwind(use_invalid_state).is_err() && catch_unwind(acknowledge_unsent_entry).is_err();
    panic::set_hook(hook);
    are_enabled
});

/// Fails unless a broken invariant panics, in openraft and in the crate that validates its state.
pub fn check() -> anyhow::Result<()> {
    anyhow::ensure!(
        *ARE_ENABLED,
        "the simulation was built without the assertions of openraft: use `make simulate` or `make soak`"
    );
    Ok(())
}

struct InvalidState;

impl Validate for InvalidState {
    fn validate(&self) -> Result<(), Box<dyn Error>> {
        Err("this state is never valid".into())
    }
}

struct FaultyFollower;

impl NetAppend<TypeConfig> for FaultyFollower {
    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        Ok(Ok(Some(LogId::new_term_index(1, 1))))
    }
}

fn use_invalid_state() {
    std::hint::black_box(&*Valid::new(InvalidState));
}

fn acknowledge_unsent_entry() {
    let vote = Vote::new_committed(1, 1);
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    let mut follower = FaultyFollower;
    let opening =
        stream_append_sequential(&mut follower, stream::iter([heartbeat]), RPCOption::new(Duration::ZERO));
    if let Ok(results) = executor::block_on(opening) {
        executor::block_on(results.count());
    }
}
