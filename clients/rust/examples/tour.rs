//! A tour of the client. It needs a cluster, for example that of `make run`:
//!
//!     cargo run --package trilith-client --example tour
//!
//! `docs/developing/clients.md` shows the same tour in all languages.

use std::time::Duration;

use trilith_client::{
    Client, Condition, Error, Interest, Keys, Operation, Options, PutOptions, ScanOptions, WatchOptions,
};

#[tokio::main]
async fn main() -> trilith_client::Result<()> {
    // [connect]
    let endpoints = std::env::var("TRILITH_ENDPOINT").unwrap_or_else(|_| "127.0.0.1:7400".to_owned());
    let endpoints = endpoints.split(',').map(str::to_owned).collect();
    let client = Client::connect(endpoints, Options::default()).await?;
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
    for result in table.batch(operations).await.results {
        result?;
    }

    // [scan]
    let mut scan = table.scan(ScanOptions { prefix: "tour/".into(), ..ScanOptions::default() });
    while let Some(page) = scan.next_page().await {
        for item in page?.items {
            assert!(item.key.starts_with(b"tour/"));
        }
    }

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
    Ok(())
}
