//! A tour of the client. It needs a cluster, for example that of `make run`:
//!
//!     cargo run --package trilith-client --example tour
//!
//! `docs/developing/clients.md` shows the same tour in all languages.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trilith_client::{
    Client, Compare, Condition, Error, Interest, ItemExt as _, Keys, LockOptions, Operation, PutOptions,
    ScanOptions, Table, Txn, WatchOptions,
};

#[tokio::main]
async fn main() -> trilith_client::Result<()> {
    // [connect]
    // The nodes in TRILITH_ENDPOINT, or 127.0.0.1:7400.
    let client = Client::from_env().await?;
    let table = client.table("default");

    // [values]
    let one_minute = PutOptions { ttl: Some(Duration::from_secs(60)), ..PutOptions::default() };
    table.put("tour/greeting", "hello", one_minute).await?;
    let item = table.get("tour/greeting").await?;
    assert!(item.is_some_and(|item| item.value == "hello"));
    assert!(table.get("tour/nothing").await?.is_none());

    // [condition]
    let if_absent = PutOptions { condition: Some(Condition::Absent), ..PutOptions::default() };
    table.put("tour/stock", "5", if_absent).await?;
    if let Some(item) = table.get("tour/stock").await? {
        let condition = Some(Condition::Version(item.version));
        let put = table.put("tour/stock", "4", PutOptions { condition, ..PutOptions::default() }).await?;
        assert!(put.applied, "another client has changed the item in the meantime");
    }

    // [counter]
    let visits = table.add("tour/visits", 1).await?.number;
    assert!(visits > 0);

    // [batch]
    let operations = vec![
        Operation::put("tour/a", "1", PutOptions::default()),
        Operation::put("tour/b", "2", PutOptions::default()),
        Operation::get("tour/a"),
    ];
    for result in table.batch(operations).await {
        result?;
    }

    // [txn]
    table.put("tour/{bank}/a", "100", PutOptions::default()).await?;
    let transfer = Txn::new()
        .when(Compare::matches("tour/{bank}/a", "$ >= 10"))
        .then(Operation::add("tour/{bank}/a", -10))
        .then(Operation::add("tour/{bank}/b", 10));
    assert!(table.txn(transfer).await?.succeeded);

    // [scan]
    let mut scan = table.scan(ScanOptions { prefix: "tour/".into(), ..ScanOptions::default() });
    while let Some(page) = scan.next_page().await {
        for item in page?.items {
            assert!(item.key.starts_with(b"tour/"));
        }
    }
    let deleted = table.delete_prefix("tour/{bank}/").await?;
    assert_eq!(deleted, 2);

    // [watch]
    let interests = vec![Interest::new(0, Keys::Prefix("tour/".into()))];
    let mut watch = table.watch(WatchOptions { interests, ..WatchOptions::default() });
    watch.begin().await?;
    table.put("tour/greeting", "bye", PutOptions::default()).await?;
    let event = loop {
        // A response without events only reports the position.
        if let Some(event) = watch.next().await?.events.pop() {
            break event;
        }
    };
    assert_eq!(event.key, "tour/greeting");

    // [lock]
    let lock = table.lock("tour/{report}/lock", LockOptions::default()).await?;
    // The guard refuses the write if the lock has been lost.
    let write = Operation::put("tour/{report}/result", "done", PutOptions::default());
    assert!(table.txn(Txn::new().when(lock.guard()).then(write)).await?.succeeded);
    lock.release().await?;

    // [election]
    let election = table.election("tour/scheduler");
    let leadership = election.campaign("worker-1", Duration::from_secs(10)).await?;
    assert!(election.leader().await?.is_some_and(|leader| leader.value == "worker-1"));
    tokio::select! {
        () = leadership.lost() => eprintln!("no longer the leader"),
        result = table.add("tour/runs", 1) => drop(result?),
    }
    leadership.release().await?;

    // [command]
    table.command(["RPUSH", "tour/jobs", "resize"]).await?;
    let job = table.command(["LPOP", "tour/jobs"]).await?;
    assert_eq!(job.as_bytes(), Some(b"resize".as_slice()));

    // [unknown]
    match table.put("tour/order", "paid", PutOptions::default()).await {
        // No node responded in time. The write may have been applied, or may still be.
        Err(Error::OutcomeUnknown(_)) => drop(table.get("tour/order").await?),
        result => assert!(result?.applied),
    }
    // [end]
    store_json(&table).await
}

async fn store_json(table: &Table) -> trilith_client::Result<()> {
    // [json]
    #[derive(Serialize, Deserialize)]
    struct User {
        name: String,
        age: u32,
    }
    let ada = User { name: "Ada".to_owned(), age: 36 };
    table.put_json("tour/user", &ada, PutOptions::default()).await?;
    if let Some(item) = table.get("tour/user").await? {
        assert_eq!(item.json::<User>()?.name, "Ada");
    }
    // [end]
    Ok(())
}
