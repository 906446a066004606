//! `trilith cluster recover`

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use proto::v1::{
    NodeStatus, PartitionRecovery, RecoverMetadataRequest, RecoverRequest, RecoverResponse, StatusRequest,
    StatusResponse, StatusSource,
};
use serde_json::{Value, json};
use trilith_client::Admin;
use units::counted;
use uuid::Uuid;
use views::id;

use super::nodes::name_of;
use super::now_ms;
use crate::arguments::Global;
use crate::columns::Columns;
use crate::duration::show_age;
use crate::exit::{Exit, UsageError};
use crate::output::{Output, note};

/// How often the progress of a recovery is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout for the recovery of the metadata, which first asks all other nodes.
const METADATA_TIMEOUT: Duration = Duration::from_secs(30);

const EXAMPLES: &str = "\
Examples:
  trilith cluster recover --lost node-1,node-2
  trilith cluster recover --lost node-1,node-2 --plan 7d1e90a2 --accept-data-loss
  trilith cluster recover --metadata --lost UUID,UUID --accept-data-loss -e unix:DATA/admin.sock

Without --accept-data-loss, this only shows the plan.";

/// Continue without nodes that are lost for good, although partitions lost their majority.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[expect(clippy::struct_excessive_bools, reason = "they are the flags of a command line")]
pub struct Recover {
    /// All nodes that are lost for good, by name or UUID. They can never return.
    #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
    lost: Vec<String>,
    /// The plan that this command has shown before.
    #[arg(long, value_name = "PLAN", requires = "accept_data_loss", value_parser = parse_plan)]
    plan: Option<u64>,
    /// Carry out the plan. Writes that only lost nodes had are gone.
    #[arg(long)]
    accept_data_loss: bool,
    /// Create partitions again that have no surviving replica. They are empty.
    #[arg(long)]
    accept_empty: bool,
    /// First recover the metadata of the cluster, from the node at the first endpoint.
    #[arg(long, conflicts_with = "plan")]
    metadata: bool,
    /// Drop the tables whose replicas have changed in a way that this metadata has missed.
    #[arg(long, requires_all = ["metadata", "accept_data_loss"])]
    drop_changed_tables: bool,
}

impl Recover {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        if self.metadata {
            if !self.recover_metadata(global, out).await? {
                return Ok(Exit::Done);
            }
        } else if self.accept_data_loss && self.plan.is_none() {
            let why = "--accept-data-loss needs --plan: run the command without both to get a plan";
            return Err(UsageError(why.to_owned()).into());
        }
        let admin = global.connect().await?.admin();
        let plan = self.plan.unwrap_or(0);
        let request =
            RecoverRequest { lost: self.lost.clone(), plan, accept_empty: self.accept_empty && plan != 0 };
        let response = match admin.recover(request.clone()).await {
            // Without a plan, the request changes nothing.
            Err(error) if error.is_unreachable() && plan == 0 && !self.metadata => anyhow::bail!(
                "the metadata leader does not respond, so nothing was changed. If most of its replicas are lost, \
                 begin with:\n  trilith cluster recover --metadata --lost {}{}",
                self.lost.join(","),
                context_flag(global)
            ),
            response => response?,
        };
        let nodes = admin.status(StatusRequest::default()).await?.nodes;
        // The plan is 0 if its recovery has started already.
        if plan == 0 && response.plan != 0 {
            let next = self.next_command(&response, global);
            out.show(|| plan_text(&response, &nodes, now_ms(), &next), || plan_json(&response, &nodes))?;
            return Ok(Exit::Done);
        }
        let planning = RecoverRequest { plan: 0, accept_empty: false, ..request };
        let done = global.wait(await_recovered(&admin, planning)).await?;
        if done.is_none() {
            anyhow::bail!(
                "the recovery is not complete yet; it continues. Run the same command to wait for it"
            );
        }
        let text =
            "All partitions have a majority again. Add the missing replicas:\n  trilith rebalance --apply";
        out.show(|| text.to_owned(), || plan_json(&response, &nodes))?;
        Ok(Exit::Done)
    }

    /// Recovers the metadata from the node at the first endpoint. Returns false if it only showed what
    /// this would do.
    async fn recover_metadata(&self, global: &Global, out: &mut Output) -> anyhow::Result<bool> {
        let address = global.first_endpoint()?;
        let admin = global.connect_lazy()?.admin_at(address).with_deadline(METADATA_TIMEOUT);
        let status = admin.status(StatusRequest { source: StatusSource::AnyNode.into() }).await?;
        let lost = self.lost.iter().map(|name| node_id(name, &status)).collect::<Result<Vec<_>, _>>()?;
        if !self.accept_data_loss {
            let text = self.metadata_text(address, global);
            let lost = &self.lost;
            out.show(|| text, || json!({"metadataFrom": address, "lost": lost}))?;
            return Ok(false);
        }
        let drop_changed_tables = self.drop_changed_tables;
        admin
            .recover_metadata(RecoverMetadataRequest { cluster: status.cluster, lost, drop_changed_tables })
            .await?;
        note(format_args!("the node at {address} is the metadata leader now"));
        Ok(true)
    }

    fn metadata_text(&self, address: &str, global: &Global) -> String {
        let lost = self.lost.join(",");
        let context = context_flag(global);
        format!(
            "The metadata would continue from the node at {address}. Changes of tables, settings and users are lost \
             if only these nodes had them: {lost}.\nNothing was changed. To do this:\n  trilith cluster recover \
             --metadata --lost {lost} --accept-data-loss -e {address}{context}"
        )
    }

    /// The command that carries out a plan.
    fn next_command(&self, response: &RecoverResponse, global: &Global) -> String {
        let is_empty = response.partitions.iter().any(|partition| partition.replica == 0);
        let accept_empty = if is_empty { " --accept-empty" } else { "" };
        let lost = self.lost.join(",");
        let plan = response.plan;
        let context = context_flag(global);
        format!(
            "trilith cluster recover --lost {lost} --plan {plan:08x} --accept-data-loss{accept_empty}{context}"
        )
    }
}

/// The flag that selects the same login.
fn context_flag(global: &Global) -> String {
    global.context.as_ref().map_or_else(String::new, |context| format!(" --context {context}"))
}

fn parse_plan(text: &str) -> Result<u64, String> {
    let plan = u64::from_str_radix(text, 16).ok().filter(|plan| *plan != 0);
    plan.ok_or_else(|| "copy the plan from the output of this command without --plan".to_owned())
}

/// The id of a node with this UUID or name. A node that has just started knows no names.
fn node_id(name: &str, status: &StatusResponse) -> Result<Bytes, UsageError> {
    if let Ok(id) = name.parse::<Uuid>() {
        return Ok(Bytes::copy_from_slice(id.as_bytes()));
    }
    let mut entries = status.nodes.iter().filter_map(|node| node.entry.as_ref());
    let entry = entries.find(|entry| entry.name == name);
    let unknown = || UsageError(format!("the node at the endpoint does not know {name:?}: use its UUID"));
    entry.map(|entry| entry.node.clone()).ok_or_else(unknown)
}

/// Polls until no partition is being recovered.
async fn await_recovered(admin: &Admin, request: RecoverRequest) -> anyhow::Result<()> {
    let mut reported = None;
    loop {
        let RecoverResponse { plan, partitions, .. } = admin.recover(request.clone()).await?;
        if plan != 0 {
            anyhow::bail!("more partitions have lost their majority: run the command again without --plan");
        }
        if partitions.is_empty() {
            return Ok(());
        }
        if reported != Some(partitions.len()) {
            note(format_args!("{} left", counted(partitions.len(), "partition")));
            reported = Some(partitions.len());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn plan_text(response: &RecoverResponse, nodes: &[NodeStatus], now_ms: u64, next: &str) -> String {
    let empty = response.partitions.iter().filter(|partition| partition.replica == 0).count();
    let alone = response.partitions.len() - empty;
    let mut columns = Columns::new(["PARTITION", "CONTINUES ON", "LAST WRITE"]);
    for partition in &response.partitions {
        let (location, last) = match partition.replica {
            0 => ("(empty)".to_owned(), "all data is lost".to_owned()),
            _ => (node_name(partition, nodes), last_write(partition.clock_ms, now_ms)),
        };
        columns.row([format!("{}/{}", partition.table, partition.partition), location, last]);
    }
    let affected = if response.partitions.is_empty() {
        String::new()
    } else {
        format!("\n{columns}\nLater writes are lost if only the lost nodes had them.\n")
    };
    format!(
        "Partitions: {} with a majority, {alone} with one surviving replica, {empty} without a replica.\n{affected}\
         The lost nodes are removed from the cluster, and can never return.\nNothing was changed. To do this:\n  {next}",
        response.unaffected
    )
}

fn last_write(clock_ms: u64, now_ms: u64) -> String {
    match clock_ms {
        0 => "unknown".to_owned(),
        clock_ms => show_age(clock_ms, now_ms),
    }
}

fn node_name(partition: &PartitionRecovery, nodes: &[NodeStatus]) -> String {
    name_of(&partition.node, nodes).unwrap_or_else(|| id(&partition.node))
}

fn plan_json(response: &RecoverResponse, nodes: &[NodeStatus]) -> Value {
    let partitions = response.partitions.iter().map(|partition| {
        json!({
            "partition": partition.partition,
            "table": partition.table,
            "node": (partition.replica != 0).then(|| node_name(partition, nodes)),
            "lastWrite": partition.clock_ms,
        })
    });
    json!({
        "plan": format!("{:08x}", response.plan),
        "unaffected": response.unaffected,
        "partitions": partitions.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::Arguments;

    #[test]
    fn a_plan_says_what_is_lost_and_how_to_carry_it_out() {
        let survivor = PartitionRecovery {
            partition: 7,
            replica: 3,
            table: "orders".into(),
            clock_ms: 1_000,
            ..Default::default()
        };
        let lost = PartitionRecovery { partition: 8, table: "orders".into(), ..Default::default() };
        let response = RecoverResponse { plan: 0x7d1e, partitions: vec![survivor, lost], unaffected: 21 };
        let recover = Recover {
            lost: vec!["node-1".to_owned(), "node-2".to_owned()],
            plan: None,
            accept_data_loss: false,
            accept_empty: false,
            metadata: false,
            drop_changed_tables: false,
        };
        let global = Arguments::try_parse_from(["trilith", "status", "--context", "shop"]).unwrap().global;
        let text = plan_text(&response, &[], 13_000, &recover.next_command(&response, &global));
        for part in [
            "21 with a majority, 1 with one surviving replica, 1 without a replica",
            "12s ago",
            "all data is lost",
            "trilith cluster recover --lost node-1,node-2 --plan 00007d1e --accept-data-loss --accept-empty \
             --context shop",
        ] {
            assert!(text.contains(part), "{part} is missing in:\n{text}");
        }
        assert_eq!(parse_plan("00007d1e"), Ok(0x7d1e));
        assert!(parse_plan("0").is_err() && parse_plan("x").is_err());
    }

    #[test]
    fn a_lost_node_is_found_by_name_or_uuid() {
        let status = StatusResponse::default();
        let uuid = "7d1e90a2-0000-4000-8000-000000000001";
        assert_eq!(id(&node_id(uuid, &status).unwrap()), uuid);
        assert!(node_id("node-1", &status).unwrap_err().to_string().contains("use its UUID"));
    }
}
