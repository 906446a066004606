//! Each API of each language: Python and Java have a blocking and an asynchronous one.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use e2e::driver::{Call, CallError, Driver};
use serde_json::{Value, json};

use super::languages::Language;

/// One API of a client. Both APIs of a language share a driver.
#[derive(Debug)]
pub struct Api {
    /// Such as `go` or `python-async`.
    pub name: String,
    pub driver: Arc<Driver>,
    pub is_async: bool,
}

impl Api {
    /// Starts the driver of a language.
    pub fn start(
        language: &Language,
        endpoints: &str,
        environment: &[(&str, String)],
    ) -> anyhow::Result<Vec<Self>> {
        let driver = Arc::new(language.start(endpoints, environment)?);
        let name = &language.name;
        let mut apis = vec![Self { name: name.clone(), driver: Arc::clone(&driver), is_async: false }];
        if language.has_two_apis() {
            apis.push(Self { name: format!("{name}-async"), driver, is_async: true });
        }
        Ok(apis)
    }

    /// Starts a call.
    pub async fn begin(&self, mut call: Value) -> anyhow::Result<Call> {
        call["async"] = self.is_async.into();
        self.driver.begin(call).await
    }

    /// Starts a watch or an observer, and returns when its position is certain.
    pub async fn watch(&self, call: Value) -> anyhow::Result<Call> {
        let mut call = self.begin(call).await?;
        ensure!(call.result().await?? == true, "{}: the watch has not begun", self.name);
        Ok(call)
    }

    /// The last result of a call.
    pub async fn outcome(&self, call: Value) -> anyhow::Result<Result<Value, CallError>> {
        let has_two_results = call["op"] == "watch" || call["op"] == "observe";
        let mut running = self.begin(call.clone()).await?;
        let mut result = running.result().await;
        if has_two_results && matches!(result, Ok(Ok(_))) {
            result = running.result().await;
        }
        result.with_context(|| format!("{}: {call}", self.name))
    }

    /// Runs a call that must succeed.
    pub async fn call(&self, call: Value) -> anyhow::Result<Value> {
        self.outcome(call.clone()).await?.with_context(|| format!("{}: {call}", self.name))
    }

    /// Acquires a lock with these options, and returns its handle and its token.
    pub async fn lock(&self, mut call: Value) -> anyhow::Result<(String, u64)> {
        let handle = uuid::Uuid::new_v4().to_string();
        call["handle"] = handle.as_str().into();
        let token = self.call(call).await?.as_u64();
        Ok((handle, token.with_context(|| format!("{} has not acquired the lock", self.name))?))
    }

    /// Runs `held`, `lost` or `release`.
    pub async fn on_lock(&self, op: &str, handle: &str) -> anyhow::Result<bool> {
        let result = self.call(json!({ "op": op, "handle": handle })).await?;
        result.as_bool().with_context(|| format!("{}: {op} returns {result}", self.name))
    }
}
