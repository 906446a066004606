//! Third-party programs that use TLS and authenticate.

use anyhow::ensure;
use e2e::cluster::security::{Certificates, User};
use e2e::curl::curl;
use e2e::redis::programs::run;
use e2e::{Cluster, Scenario};

use crate::redis_clients::scripts::Language;

const REDIS_PY: &str = "import redis, sys
_, port, ca, name, secret = sys.argv
client = redis.Redis(port=int(port), ssl=True, ssl_ca_certs=ca, username=name, password=secret)
print(client.get('k').decode())";

/// Reads the key `k` with the value 1 with each program.
pub async fn other_programs_work(
    scenario: &Scenario,
    cluster: &Cluster,
    certificates: &Certificates,
    user: &User,
) -> anyhow::Result<()> {
    let ca = certificates.client_ca().display().to_string();
    let User { name, secret } = user;
    let http = cluster.http_address(0)?;
    let (url, login) = (format!("https://{http}/api/v1/kv/k"), format!("{name}:{secret}"));
    let item = curl(&["--cacert", &ca, "--user", &login, &url]).await?.json(200)?;
    ensure!(item.get("value").is_some_and(|value| value == "1" || value == 1), "curl got {item}");
    let refused = curl(&["--cacert", &ca, &url]).await?.with_status(401)?;
    ensure!(
        refused.header("www-authenticate").is_some_and(|value| value.starts_with("Basic ")),
        "programs are not asked for a user: {:?}",
        refused.headers
    );

    let port = cluster.redis_address(0)?.port().to_string();
    let arguments = ["--tls", "--cacert", &ca, "--user", name, "--pass", secret, "-p", &port, "get", "k"];
    let value = run("redis-cli", &arguments, b"").await?.success()?;
    ensure!(value == "1\n", "redis-cli printed {value:?}");
    let python = Language::python().await?.program;
    let value = run(python, &["-c", REDIS_PY, &port, &ca, name, secret], b"").await?.success()?;
    ensure!(value == "1\n", "redis-py printed {value:?}");
    let jedis = Language::jedis("Secure.java").await?.with(&port).with(&ca).with(name).with(secret);
    let value = run(jedis.program, &jedis.arguments, b"").await?.success()?;
    ensure!(value == "1\n", "Jedis printed {value:?}");
    scenario.log("curl, redis-cli, redis-py and Jedis use TLS and authenticate");

    if is_installed("openssl") {
        let address = cluster.endpoint(0)?;
        let arguments = ["s_client", "-connect", &address, "-CAfile", &ca, "-verify_return_error"];
        run("openssl", &arguments, b"").await?.exited_with(0)?;
    } else {
        scenario.log("skipped: openssl is not installed");
    }
    if is_installed("grpcurl") {
        let header = format!("authorization: {}", user.authorization());
        let address = cluster.endpoint(0)?;
        // The key and the value are in base64.
        let anonymous = ["-cacert", &ca, "-d", r#"{"key":"aw=="}"#, &address, "trilith.v1.KV/Get"];
        let arguments = [&["-H", &header][..], &anonymous].concat();
        let response = run("grpcurl", &arguments, b"").await?.success()?;
        ensure!(response.contains("\"MQ==\""), "grpcurl printed {response}");
        let response = run("grpcurl", &anonymous, b"").await?.success();
        let is_refused = response.as_ref().is_err_and(|error| error.to_string().contains("Unauthenticated"));
        ensure!(is_refused, "an anonymous grpcurl got {response:?}");
        scenario.log("grpcurl uses TLS and authenticates");
    } else {
        scenario.log("skipped: grpcurl is not installed");
    }
    Ok(())
}

fn is_installed(program: &str) -> bool {
    std::process::Command::new(program).arg("version").output().is_ok()
}
