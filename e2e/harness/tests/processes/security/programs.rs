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
/// Reads the key `k` over the text protocol.
const TEXT_OVER_TLS: &str = "import socket, ssl, sys
_, port, ca, cert, key = sys.argv
context = ssl.create_default_context(cafile=ca)
context.load_cert_chain(cert, key)
plain = socket.create_connection(('127.0.0.1', int(port)))
with context.wrap_socket(plain, server_hostname='127.0.0.1') as connection:
    connection.sendall(b'GET|k\\n')
    print(connection.makefile().readline().strip())";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-programs"]
async fn other_programs_use_tls_and_authenticate() -> anyhow::Result<()> {
    let scenario = Scenario::start("other programs")?;
    let (mut cluster, certificates) = super::single_node_with_tls().await?;
    let name = "spiffe://example.com/ann";
    let create = ["user", "create", "ann", "--role", "reader", "--certificate", name];
    cluster.trilith_as_owner(&create).await?.exited_with(0)?;
    let bob = cluster.create_user("bob", &["--role", "reader"]).await?;
    cluster.trilith_as_owner(&["put", "k", "1"]).await?.exited_with(0)?;
    cluster.set_security("required").await?;
    programs_use_a_secret(&scenario, &cluster, &certificates, &bob).await?;

    let folder = certificates.create_user_certificate(name).await?;
    let files = [certificates.client_ca(), folder.join("tls.crt"), folder.join("tls.key")];
    let [ca, certificate, key] = files.map(|file| file.display().to_string());
    let port = cluster.redis_address(0)?.port().to_string();
    let tls = ["--tls", "--cacert", &ca, "--cert", &certificate, "--key", &key, "-p", &port];
    let user = run("redis-cli", &[&tls[..], &["acl", "whoami"]].concat(), b"").await?.success()?;
    ensure!(user == "ann\n", "redis-cli is {user:?}");
    let port = cluster.text_address(0)?.port().to_string();
    let python = Language::python().await?.program;
    let arguments = ["-c", TEXT_OVER_TLS, &port, &ca, &certificate, &key];
    let response = run(python, &arguments, b"").await?.success()?;
    ensure!(response == "OK|1\n", "a text client gets {response:?}");
    scenario.log("redis-cli and a text client authenticate with a certificate");
    cluster.finish()
}

/// Reads the key `k` with the value 1 with each program.
async fn programs_use_a_secret(
    scenario: &Scenario,
    cluster: &Cluster,
    certificates: &Certificates,
    user: &User,
) -> anyhow::Result<()> {
    let ca = certificates.client_ca().display().to_string();
    let User { name, secret } = user;
    let http = cluster.http_address(0)?;
    let url = format!("https://{http}/api/v1/kv/k");
    let login = format!("{name}:{secret}");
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

    let address = cluster.endpoint(0)?;
    let arguments = ["s_client", "-connect", &address, "-CAfile", &ca, "-verify_return_error"];
    run("openssl", &arguments, b"").await?.exited_with(0)?;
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
    Ok(())
}
