//! The numbered databases of Redis. Database 0 is the table `default`. The others are tables with the number
//! as their name, and the first SELECT creates them.

use placement::{Table, TableName};
use proto::v1::{Failure, Reason};

use super::command_batch::OPERATION_TIMEOUT;
use super::{DEFAULT_TABLE, RespServer};

/// The table for a name in SELECT, or in the channel of a notification.
pub(crate) fn table_of(name: &str) -> &str {
    if name == "0" { DEFAULT_TABLE } else { name }
}

/// The reverse of [`table_of`].
pub(crate) fn name_of(table: &str) -> &str {
    if table == DEFAULT_TABLE { "0" } else { table }
}

/// The databases in the map of this node, in the order of their numbers. Cluster mode has only the first.
pub(crate) fn existing(server: &RespServer) -> Vec<Table> {
    let Ok(member) = server.operations.member() else { return Vec::new() };
    let numbers = 0..if server.redirects() { 1 } else { TableName::DATABASES };
    numbers.filter_map(|number| member.router.find_table(table_of(&number.to_string())).ok()).collect()
}

/// Returns when this node knows the table. Creates a missing database, if the caller may read or write it.
pub(crate) async fn find_or_create(server: &RespServer, name: &str) -> Result<(), Failure> {
    let operations = &server.operations;
    let member = server.operations.member()?;
    let context = operations.context(OPERATION_TIMEOUT);
    match member.router.find_table_or_refresh(&context, name).await {
        Err(failure) if TableName::is_created_on_demand(name) && failure.reason() == Reason::UnknownTable => {
        }
        found => return found.map(drop),
    }
    let created = operations.node().create_table_on_demand(&context, name).await;
    // The creation fails if another connection was faster. All that matters is that the table exists.
    let context = operations.context(OPERATION_TIMEOUT);
    match member.router.find_table_or_refresh(&context, name).await {
        Ok(_) => Ok(()),
        Err(failure) if failure.is_transient() => Err(failure),
        Err(failure) => created.and(Err(failure)),
    }
}
