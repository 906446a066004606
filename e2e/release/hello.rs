//! Puts and gets the key in the argument.

use trilith_client::{Client, Options, PutOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let key = std::env::args().nth(1).ok_or("the key is missing")?;
    let client = Client::connect(vec![std::env::var("TRILITH_ENDPOINT")?], Options::default()).await?;
    let table = client.table("default");
    table.put(key.clone(), format!("hello {key}"), PutOptions::default()).await?;
    let item = table.get(key).await?.ok_or("the key does not exist")?;
    println!("{}", String::from_utf8_lossy(&item.value));
    Ok(())
}
