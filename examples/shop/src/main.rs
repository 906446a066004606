//! `trilith-shop`: a small online shop that stores everything in Trilith.
//!
//! ```text
//!     web ─▶ orders ─▶ inventory ─▶ client     check: verifies the inventory
//!              ▲
//!     shoppers ┘  (load test)
//! ```
//!
//! Start with `inventory.rs`, which explains why nothing is sold twice.

#![expect(clippy::print_stdout, reason = "a command line program prints its results")]

mod check;
mod inventory;
mod orders;
mod shoppers;
mod store;
mod web;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use trilith_client::wire::{CreateTableRequest, IndexSettings, IndexType, ListTablesRequest};
use trilith_client::{Admin, Client, Condition, ContentKind, Options, PutOptions};

use inventory::{Inventory, Product, key_of};
use orders::Orders;

/// How often interrupted orders are completed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(5);
/// How often `serve` tries to connect. The shop may start before the cluster.
const MAX_CONNECT_ATTEMPTS: u32 = 300;
const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// A small online shop.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    /// The endpoints of the Trilith cluster.
    #[arg(
        long,
        env = "TRILITH_ENDPOINT",
        value_delimiter = ',',
        default_value = "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420",
        global = true
    )]
    endpoint: Vec<String>,
    /// The folder with the user of the shop, which Kubernetes mounts from its Secret. Without it, the
    /// shop is anonymous, and connections are plain.
    #[arg(long, env = "SHOP_USER_FOLDER", value_name = "DIR", global = true)]
    user_folder: Option<PathBuf>,
    /// The number of replicas of the tables: 1, 3, 5 or 7. A new shop waits until there are enough
    /// nodes.
    #[arg(long, env = "SHOP_TABLE_REPLICAS", default_value_t = 3, global = true)]
    table_replicas: u32,
    /// The HTTP listen address.
    #[arg(long, env = "SHOP_LISTEN", default_value = "127.0.0.1:8000", global = true)]
    listen: SocketAddr,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the shop (default).
    Serve,
    /// Run a load test with many shoppers, then check the inventory.
    Load {
        /// The number of concurrent shoppers.
        #[arg(long, default_value_t = 1_000)]
        shoppers: usize,
        /// The duration in seconds.
        #[arg(long, default_value_t = 20)]
        seconds: u64,
    },
    /// Check that every received item is in stock or sold, and that every order has its items.
    Check,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let Arguments { endpoint, user_folder, table_replicas, listen, command } = Arguments::parse();
    let options = match &user_folder {
        Some(folder) => Options::from_secret(folder)
            .with_context(|| format!("cannot read the user in {}", folder.display()))?,
        None => Options::default(),
    };
    let command = command.unwrap_or(Command::Serve);
    let mut tries = if matches!(command, Command::Serve) { MAX_CONNECT_ATTEMPTS } else { 1 };
    let orders = loop {
        tries -= 1;
        match open(&endpoint, &options, table_replicas).await {
            Ok(orders) => break orders,
            Err(error) if tries == 0 => return Err(error),
            Err(error) => eprintln!("cannot open the tables, trying again: {error:#}"),
        }
        tokio::time::sleep(CONNECT_RETRY_DELAY).await;
    };
    match command {
        Command::Serve => {
            let listener =
                listener::bind(listen).await.with_context(|| format!("cannot listen on {listen}"))?;
            println!("The shop is at http://{listen}, and order management at http://{listen}/admin");
            tokio::spawn(complete_interrupted_orders(orders.clone()));
            axum::serve(listener, web::router(orders)).await?;
        }
        Command::Load { shoppers, seconds } => {
            let mut products: Vec<_> = ASSORTMENT.iter().map(|(id, ..)| (*id).to_owned()).collect();
            products.sort();
            let counts = shoppers::shop(&orders, products, shoppers, Duration::from_secs(seconds)).await;
            println!("{counts}");
            println!("{}", check::check(&orders).await?);
        }
        Command::Check => println!("{}", check::check(&orders).await?),
    }
    Ok(())
}

async fn complete_interrupted_orders(orders: Orders) {
    loop {
        tokio::time::sleep(CLEANUP_INTERVAL).await;
        if let Err(error) = orders.complete_interrupted().await {
            eprintln!("cannot complete interrupted orders yet: {error:#}");
        }
    }
}

/// The owner of the tables. Creating a table again with the same owner is not an error.
const OWNER: &str = "trilith-shop";

/// The initial products: ID, name, category, price in cents, stock.
const ASSORTMENT: [(&str, &str, &str, u64, u64); 12] = [
    ("teapot", "Teapot, one litre", "kitchen", 3_900, 40),
    ("cup", "Cup without a handle", "kitchen", 900, 200),
    ("kettle", "Kettle that whistles", "kitchen", 5_400, 25),
    ("tea-green", "Green tea, 100 g", "tea", 1_250, 500),
    ("tea-black", "Black tea, 100 g", "tea", 1_100, 500),
    ("tea-herbs", "Herbs from the garden", "tea", 700, 300),
    ("honey", "Honey from the lime trees", "pantry", 1_050, 120),
    ("jam", "Apricot jam", "pantry", 650, 150),
    ("biscuits", "Biscuits with nuts", "pantry", 480, 400),
    ("tray", "Tray of ash wood", "kitchen", 4_200, 15),
    ("blanket", "Blanket of wool", "home", 11_900, 8),
    ("candle", "Candle of beeswax", "home", 1_500, 90),
];

/// Opens the tables. Creates them with the initial products if the shop is new.
async fn open(endpoint: &[String], options: &Options, replicas: u32) -> anyhow::Result<Orders> {
    let client = Client::connect(endpoint.to_vec(), options.clone()).await?;
    let admin = client.admin();
    let index = |name: &str, path: &str, kind: IndexType| IndexSettings {
        name: name.to_owned(),
        path: path.to_owned(),
        r#type: kind.into(),
        // The table also contains reservations, which have neither a category nor a price.
        sparse: true,
        ..IndexSettings::default()
    };
    let product_indexes = vec![
        index("by-category", "$.category", IndexType::String),
        index("by-price", "$.price", IndexType::Number),
    ];
    create(&admin, "shop-goods", replicas, product_indexes).await?;
    create(&admin, "shop-carts", replicas, Vec::new()).await?;
    let order_indexes = vec![index("by-state", "$.state", IndexType::String)];
    create(&admin, "shop-orders", replicas, order_indexes).await?;
    let goods = Inventory { table: client.table("shop-goods") };
    for (id, name, category, price, stock) in ASSORTMENT {
        let name = name.to_owned();
        let category = category.to_owned();
        let product = Product { name, category, price, stock, received: stock };
        let options = PutOptions {
            condition: Some(Condition::Absent),
            content: ContentKind::Json,
            ..PutOptions::default()
        };
        goods.table.put(key_of(id), store::json(&product)?, options).await?;
    }
    Ok(Orders { carts: client.table("shop-carts"), table: client.table("shop-orders"), inventory: goods })
}

async fn create(admin: &Admin, name: &str, replicas: u32, indexes: Vec<IndexSettings>) -> anyhow::Result<()> {
    // An existing table keeps its number of replicas, which may have been changed.
    let existing = admin.list_tables(ListTablesRequest {}).await?.tables;
    let replicas = if existing.iter().any(|table| table.name == name) { 0 } else { replicas };
    let table = CreateTableRequest {
        name: name.to_owned(),
        owner: OWNER.to_owned(),
        replicas,
        indexes,
        wait: true,
        ..CreateTableRequest::default()
    };
    admin.create_table(table).await.with_context(|| format!("cannot create the table {name}"))?;
    Ok(())
}
