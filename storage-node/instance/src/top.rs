//! Who causes the load of the whole cluster. The called node adds up the samples of all nodes.

use futures::StreamExt as _;
use proto::failure;
use proto::v1::{Failure, TopNode, TopRequest, TopResponse, TopRow};
use router::Context;
use runtime::observability::request_sample::{add, busiest};

use super::Member;
use super::cluster_metrics::Viewer;

const DEFAULT_ROWS: u32 = 10;
/// Each node returns this many, because a row may be busy in the cluster, but on no single node.
const MAX_ROWS: u32 = 50;

impl Member {
    pub(super) async fn top(&self, context: &Context, request: TopRequest) -> Result<TopResponse, Failure> {
        let limit = match request.limit {
            0 => DEFAULT_ROWS,
            limit @ ..=MAX_ROWS => limit,
            _ => return Err(failure::invalid(format!("the limit must be at most {MAX_ROWS}"))),
        };
        if !request.table.is_empty() {
            self.router.find_table(&request.table)?;
        }
        let viewer = Viewer::new(self.router.access(), &context.caller);
        let mut all = TopResponse::default();
        let mut responses = self.ask_nodes(self.node_ids(), TopRequest { limit: MAX_ROWS, ..request });
        while let Some((node, response)) = responses.next().await {
            let name = self.router.map().name_of(node);
            let Some(mut top) = response else {
                all.missing_nodes.push(name);
                continue;
            };
            // Even a row without its name would tell whether a guessed key is in use.
            top.keys.retain(|row| viewer.may_read(&row.table, row.key.as_deref().unwrap_or_default()));
            all.total = Some(add(all.total.unwrap_or_default(), top.total.unwrap_or_default()));
            for (sum, rows) in lists(&mut all).into_iter().zip(lists(&mut top)) {
                let rows = rows.drain(..).map(|row| hide_other_users(row, &viewer));
                *sum = busiest(sum.drain(..).chain(rows), 4 * MAX_ROWS as usize);
            }
            all.nodes.extend(top.nodes.into_iter().map(|node| TopNode { name: name.clone(), ..node }));
        }
        for rows in lists(&mut all) {
            *rows = busiest(rows.drain(..), limit as usize);
        }
        all.nodes.sort_by(|one, other| one.name.cmp(&other.name));
        all.missing_nodes.sort_unstable();
        Ok(all)
    }
}

fn lists(top: &mut TopResponse) -> [&mut Vec<TopRow>; 5] {
    [&mut top.tables, &mut top.keys, &mut top.operations, &mut top.users, &mut top.clients]
}

fn hide_other_users(mut row: TopRow, viewer: &Viewer<'_>) -> TopRow {
    if row.user.as_ref().is_none_or(|user| !viewer.may_see(user)) && !viewer.is_admin() {
        row.user = None;
        [&mut row.script, &mut row.client_address, &mut row.client_name].into_iter().for_each(String::clear);
    }
    row
}
