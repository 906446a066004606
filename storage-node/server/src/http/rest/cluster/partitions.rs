//! The list of partitions. It is filtered, sorted and cut here, because it can have megabytes.

use std::cmp::Ordering;
use std::collections::HashMap;

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::ListPartitionsRequest;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::{PartitionView, Partitions, partition_view};

use super::metrics::operations_in_last_minute;
use crate::http::rest::api_docs::ClusterReadProblems;
use crate::http::rest::problem::Problem;
use crate::http::rest::url::Query;
use crate::http::rest::{Api, ApiResult, json};

/// The parameters for listing partitions.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct PartitionsParams {
    /// Return only the partitions of this table.
    #[param(min_length = 1, max_length = 128)]
    pub table: Option<String>,
    /// Return only partitions that have each of these words in their name (`TABLE/ID`), their problem
    /// or the name of one of their nodes. Case is ignored.
    #[param(max_length = 256)]
    pub filter: Option<String>,
    /// The order, after `-` if it is descending. Equal partitions are sorted by size, largest first.
    /// Default: by table and buckets.
    #[param(pattern = "^-?(partition|status|load|size|leader|replicas|buckets)$")]
    pub sort: Option<String>,
    /// The number of partitions to skip. Default: 0.
    pub offset: Option<u32>,
    /// The maximum number of partitions. Default: all.
    #[param(minimum = 1)]
    pub limit: Option<u32>,
}

/// The filter is compared with every partition, so its length is limited.
const MAX_FILTER_CHARS: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Column {
    Partition,
    Status,
    Load,
    Size,
    Leader,
    Replicas,
    Buckets,
}

/// The requested part of the list.
#[derive(Debug)]
struct Selection {
    /// In lower case.
    filter: String,
    column: Option<Column>,
    is_descending: bool,
    offset: usize,
    limit: usize,
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(partitions))
}

/// List partitions and their replicas
#[utoipa::path(
    get, path = "/cluster/partitions", tag = "cluster", operation_id = "listPartitions",
    params(PartitionsParams),
    responses((status = 200, body = Partitions, description = "The partitions"), ClusterReadProblems)
)]
async fn partitions(api: Api, request: Request) -> ApiResult {
    let query = Query::parse(&request.into_parts().0, &["table", "filter", "sort", "offset", "limit"])?;
    let selection = Selection::parse(&query)?;
    let table = query.text("table")?.unwrap_or_default();
    let listed = api.admin(ListPartitionsRequest { table }).await?;
    // Only this order waits for all nodes, so a node that hangs delays no other one.
    let loads = match selection.column {
        Some(Column::Load) => operations_in_last_minute(&*api.member()?).await,
        _ => HashMap::new(),
    };
    let names = api.node_names()?;
    let all = listed.partitions.iter().map(|status| partition_view(status, &names)).collect();
    json(StatusCode::OK, &selection.apply(all, &loads))
}

impl Selection {
    fn parse(query: &Query) -> Result<Self, Problem> {
        let filter = query.text("filter")?.unwrap_or_default();
        if filter.chars().count() > MAX_FILTER_CHARS {
            return Err(Problem::invalid(format!("the filter is longer than {MAX_FILTER_CHARS} characters")));
        }
        let sort = query.text("sort")?;
        let column = sort.as_deref().map(|sort| Column::parse(sort.strip_prefix('-').unwrap_or(sort)));
        Ok(Self {
            filter: filter.to_lowercase(),
            column: column.transpose()?,
            is_descending: sort.is_some_and(|sort| sort.starts_with('-')),
            offset: query.parsed("offset", "a number of partitions")?.unwrap_or(0),
            limit: query.limit("partitions", "all partitions")?.unwrap_or(usize::MAX),
        })
    }

    /// `loads` has the number of operations by the ID of a partition.
    fn apply(&self, mut partitions: Vec<PartitionView>, loads: &HashMap<u64, u64>) -> Partitions {
        let total = partitions.len();
        partitions.retain(|partition| self.matches(partition));
        if let Some(column) = self.column {
            partitions.sort_by(|one, other| {
                let order = column.compare(one, other, loads);
                let order = if self.is_descending { order.reverse() } else { order };
                order.then(other.approximate_bytes.cmp(&one.approximate_bytes))
            });
        }
        let matching = partitions.len();
        let partitions = partitions.into_iter().skip(self.offset).take(self.limit).collect();
        Partitions { partitions, total, matching }
    }

    fn matches(&self, partition: &PartitionView) -> bool {
        if self.filter.is_empty() {
            return true;
        }
        let PartitionView { table, id, problem, .. } = partition;
        let nodes = node_names(partition).collect::<Vec<_>>().join(" ");
        let text = format!("{table}/{id} {} {nodes}", problem.as_deref().unwrap_or_default()).to_lowercase();
        self.filter.split_whitespace().all(|word| text.contains(word))
    }
}

impl Column {
    fn parse(name: &str) -> Result<Self, Problem> {
        match name {
            "partition" => Ok(Self::Partition),
            "status" => Ok(Self::Status),
            "load" => Ok(Self::Load),
            "size" => Ok(Self::Size),
            "leader" => Ok(Self::Leader),
            "replicas" => Ok(Self::Replicas),
            "buckets" => Ok(Self::Buckets),
            _ => Err(Problem::invalid(
                "the order must be partition, status, load, size, leader, replicas or buckets",
            )),
        }
    }

    /// A missing value is the smallest.
    fn compare(self, one: &PartitionView, other: &PartitionView, loads: &HashMap<u64, u64>) -> Ordering {
        match self {
            Self::Partition => (&one.table, one.id).cmp(&(&other.table, other.id)),
            Self::Status => one.problem.cmp(&other.problem),
            Self::Load => loads.get(&one.id).cmp(&loads.get(&other.id)),
            Self::Size => one.approximate_bytes.cmp(&other.approximate_bytes),
            Self::Leader => leader_name(one).cmp(&leader_name(other)),
            Self::Replicas => node_names(one).cmp(node_names(other)),
            Self::Buckets => one.first_bucket.cmp(&other.first_bucket),
        }
    }
}

fn leader_name(partition: &PartitionView) -> Option<&str> {
    partition.leader.as_ref().map(|leader| leader.name.as_str())
}

fn node_names(partition: &PartitionView) -> impl Iterator<Item = &str> {
    partition.replicas.iter().map(|replica| replica.node.name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use views::{NodeName, PartitionView, ReplicaView};

    const LEADERLESS_PARTITION: u64 = 7_777;

    /// One of 10,000 partitions of 50 tables on 100 nodes. Its size grows with its ID.
    fn partition(id: u64) -> PartitionView {
        let node = |number: u64| NodeName { id: String::new(), name: format!("node-{:02}", number % 100) };
        PartitionView {
            id,
            table: format!("table-{}", id % 50),
            first_bucket: (id / 50) as u32,
            last_bucket: (id / 50) as u32,
            epoch: 1,
            leader: (id != LEADERLESS_PARTITION).then(|| node(id)),
            replicas: (id..id + 3).map(|id| ReplicaView { id, node: node(id), voter: true }).collect(),
            approximate_bytes: id,
            expired_keys: 0,
            applied_index: 1,
            problem: (id == LEADERLESS_PARTITION).then(|| "no leader".to_owned()),
        }
    }

    /// The IDs of the selected partitions, and the number of matching ones.
    fn select(query: &str) -> Result<(Vec<u64>, usize), Problem> {
        let (parts, ()) = axum::http::Request::get(format!("/?{query}")).body(()).unwrap().into_parts();
        let selection = Selection::parse(&Query::parse(&parts, &["filter", "sort", "offset", "limit"])?)?;
        let loads = HashMap::from([(5, 10), (6, 20)]);
        let selected = selection.apply((0..10_000).map(partition).collect(), &loads);
        assert_eq!(selected.total, 10_000);
        Ok((selected.partitions.iter().map(|partition| partition.id).collect(), selected.matching))
    }

    #[test]
    fn each_column_sorts_and_equal_partitions_are_sorted_by_size() {
        for (sort, first) in [
            ("-status", [LEADERLESS_PARTITION, 9_999, 9_998]),
            ("-load", [6, 5, 9_999]),
            ("partition", [0, 50, 100]),
            ("size", [0, 1, 2]),
            ("leader", [LEADERLESS_PARTITION, 9_900, 9_800]),
            ("-replicas", [9_999, 9_899, 9_799]),
            ("buckets", [49, 48, 47]),
        ] {
            assert_eq!(select(&format!("sort={sort}&limit=3")).unwrap(), (first.to_vec(), 10_000), "{sort}");
        }
    }

    #[test]
    fn a_page_is_cut_from_the_partitions_that_have_all_words() {
        assert_eq!(select("filter=TABLE-3/+node-53&offset=98").unwrap(), (vec![9_853, 9_953], 100));
        assert_eq!(select("filter=no+leader").unwrap(), (vec![LEADERLESS_PARTITION], 1));
        assert_eq!(select("offset=10000").unwrap(), (vec![], 10_000));
        assert_eq!(select("").unwrap().0.len(), 10_000);
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for query in ["sort=age", "sort=", "offset=-1", "limit=0", &format!("filter={}", "x".repeat(257))] {
            assert!(select(query).is_err(), "{query}");
        }
    }
}
