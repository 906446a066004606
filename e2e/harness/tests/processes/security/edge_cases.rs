//! Users and grants that change in the middle of a request, unusual grants, and forged cursors.

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::cluster::security::{Certificates, User};
use e2e::redis::Reply;
use e2e::{Cluster, Scenario, until};
use internal::Cursor;
use prost::Message as _;
use proto::v1::grant::Right;
use proto::v1::{DropUserRequest, Grant, Grants, PutUserRequest};
use trilith_client::{Client, Error, PutOptions, ScanOptions, Table};

use super::matrix::redis;

/// A node that requires security.
struct Node {
    cluster: Cluster,
    certificates: Certificates,
}

#[tokio::test(flavor = "multi_thread")]
async fn edge_cases_give_no_access() -> anyhow::Result<()> {
    let scenario = Scenario::start("security: edge cases")?;
    let (mut cluster, certificates) = super::single_node_with_tls().await?;
    cluster.set_security("required").await?;
    let node = Node { cluster, certificates };
    let (_, admin) = node.user("root", &["--role", "admin"]).await?;

    a_dropped_user_cannot_finish_requests(&node, &admin.table("default")).await?;
    scenario.log("a dropped user can finish neither a scan nor a MULTI");
    a_forged_cursor_stays_in_the_prefix(&node, &admin.table("default")).await?;
    scenario.log("a forged cursor is rejected");
    grants_name_tables_and_bytes(&node, &admin).await?;
    scenario.log("a grant applies to the name of a table, and its prefix can be half a character");
    two_admins_drop_each_other(&node).await?;
    scenario.log("two admins can drop each other, and the admin socket creates a new one");
    node.cluster.finish()
}

impl Node {
    async fn user(&self, name: &str, options: &[&str]) -> anyhow::Result<(User, Client)> {
        let user = self.cluster.create_user(name, options).await?;
        let client = self.cluster.client_with(user.options(&self.certificates.client_ca()))?;
        Ok((user, client))
    }

    async fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.cluster.trilith_as_owner(arguments).await?.success()
    }
}

async fn a_dropped_user_cannot_finish_requests(node: &Node, table: &Table) -> anyhow::Result<()> {
    // More than the buffers of a connection hold.
    const ITEMS: usize = 64;
    let value = Bytes::from(vec![b'x'; 512 << 10]);
    for number in 0..ITEMS {
        table.put(format!("large/{number}"), value.clone(), PutOptions::default()).await?;
    }
    let (user, client) = node.user("ann", &["--role", "writer"]).await?;
    let mut scan = client.table("default").scan(ScanOptions::default());
    let mut items = scan.next_page().await.context("the scan is empty")??.items.len();
    let mut redis = redis::open(node.cluster.redis_address(0)?, Some(&user)).await?;
    redis.command(&["MULTI"]).await?;
    let reply = redis.command(&["SET", "queued", "1"]).await?;
    ensure!(reply == Reply::Simple("QUEUED".to_owned()), "SET returned {reply:?}");

    node.run(&["user", "drop", "ann"]).await?;
    until("the user has no access", async || is_denied(&client.table("default").get("k").await)).await?;
    let error = loop {
        match scan.next_page().await.context("the scan has returned all items")? {
            Ok(page) => items += page.items.len(),
            Err(error) => break error,
        }
    };
    ensure!(matches!(error, Error::PermissionDenied(_)) && items < ITEMS, "{error} after {items} items");
    let reply = redis.command(&["EXEC"]).await;
    ensure!(table.get("queued").await?.is_none(), "the write was applied: {reply:?}");
    Ok(())
}

/// A cursor has a checksum, but no signature.
async fn a_forged_cursor_stays_in_the_prefix(node: &Node, table: &Table) -> anyhow::Result<()> {
    for key in ["private/a", "public/a", "public/b"] {
        table.put(key, "1", PutOptions::default()).await?;
    }
    let (_, client) = node.user("bob", &["--grant", "default:public/=read"]).await?;
    let page_after = async |cursor: Bytes| {
        let options =
            ScanOptions { prefix: "public/".into(), limit: Some(1), cursor, ..ScanOptions::default() };
        client.table("default").scan(options).next_page().await.context("there is no page")
    };
    let cursor = page_after(Bytes::new()).await??.cursor;
    let cursor = Cursor::decode(cursor.get(4..).context("there is no cursor")?)?;
    let forge = |last_key: &'static str| {
        let body = Cursor { last_key: last_key.into(), ..cursor.clone() }.encode_to_vec();
        Bytes::from([crc32c::crc32c(&body).to_be_bytes().as_slice(), &body].concat())
    };
    let inside = page_after(forge("public/")).await??;
    ensure!(inside.items.iter().map(|item| &item.key).eq(["public/a"]), "{inside:?}");
    let outside = page_after(forge("private/")).await?;
    ensure!(matches!(outside, Err(Error::BadCursor(_))), "{outside:?}");
    Ok(())
}

async fn grants_name_tables_and_bytes(node: &Node, admin: &Client) -> anyhow::Result<()> {
    let (_, client) = node.user("cy", &["--role", "metrics"]).await?;
    // The first byte of "é".
    let prefix = Bytes::from_static(b"\xc3");
    let grants = vec![Grant { table: "orders".to_owned(), prefix, rights: vec![Right::Read.into()] }];
    let request =
        PutUserRequest { name: "cy".to_owned(), grants: Some(Grants { grants }), ..Default::default() };
    admin.admin().put_user(request).await?;
    node.run(&["user", "list"]).await?;
    let orders = client.table("orders");
    for _ in 0..2 {
        node.run(&["table", "create", "orders"]).await?;
        until("the user reads the prefix", async || Ok(orders.get("é").await?)).await?;
        is_denied(&orders.get("e").await)?;
        is_denied(&client.table("default").get("é").await)?;
        node.run(&["table", "drop", "orders", "--yes"]).await?;
    }
    Ok(())
}

async fn two_admins_drop_each_other(node: &Node) -> anyhow::Result<()> {
    node.run(&["user", "drop", "root"]).await?;
    let (_, dan) = node.user("dan", &["--role", "admin"]).await?;
    let (_, eve) = node.user("eve", &["--role", "admin"]).await?;
    let drop_user = async |client: &Client, name: &str| {
        client.admin().drop_user(DropUserRequest { name: name.to_owned() }).await
    };
    let (by_dan, by_eve) = tokio::join!(drop_user(&dan, "eve"), drop_user(&eve, "dan"));
    ensure!(by_dan.is_ok() || by_eve.is_ok(), "{by_dan:?}, {by_eve:?}");
    let users = node.run(&["user", "list"]).await?;
    for (result, name) in [(by_dan, "eve"), (by_eve, "dan")] {
        let is_listed = users.split_whitespace().any(|word| word == name);
        ensure!(is_listed == result.is_err(), "dropping {name} returned {result:?}:\n{users}");
        if is_listed {
            is_denied(&result)?;
        }
    }
    let (_, new) = node.user("fay", &["--role", "admin"]).await?;
    drop_user(&new, "bob").await?;
    Ok(())
}

fn is_denied<T: std::fmt::Debug>(result: &Result<T, Error>) -> anyhow::Result<()> {
    ensure!(matches!(result, Err(Error::PermissionDenied(_))), "the result is {result:?}");
    Ok(())
}
