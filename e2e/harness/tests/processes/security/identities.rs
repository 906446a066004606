//! Users without a secret: ServiceAccounts with a token of the API server, and clients with a
//! certificate.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use e2e::cluster::security::{Certificates, User};
use e2e::commands::run;
use e2e::curl::curl;
use e2e::{Cluster, Scenario, until};
use proto::v1::credential::Kind;
use proto::v1::grant::Right;
use proto::v1::{Credential, Grant, Grants, Identities, PutTokenIssuerRequest, PutUserRequest, TokenIssuer};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::json;
use trilith_client::{Client, Error, Options, PutOptions, Tls};

use super::matrix::{redis, text};

const AUDIENCE: &str = "trilith/shop/kv";

#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_certificates_authenticate_users() -> anyhow::Result<()> {
    let scenario = Scenario::start("identities")?;
    let (mut cluster, certificates) = super::single_node_with_tls().await?;
    cluster.trilith_as_owner(&["put", "k", "1"]).await?.exited_with(0)?;
    cluster.set_security("required").await?;
    service_accounts_use_their_tokens(&cluster, &certificates).await?;
    scenario.log("a ServiceAccount reads with its token, and cannot write");
    users_use_their_certificates(&cluster, &certificates).await?;
    scenario.log("a user reads with a certificate, and cannot write");
    cluster.finish()
}

async fn service_accounts_use_their_tokens(
    cluster: &Cluster,
    certificates: &Certificates,
) -> anyhow::Result<()> {
    let server = ApiServer::new()?;
    let owner = Client::connect(vec![cluster.admin_socket(0)?], Options::default()).await?.admin();
    let token_issuer = Some(server.token_issuer());
    owner.put_token_issuer(PutTokenIssuerRequest { token_issuer }).await?;
    let account = Kind::ServiceAccount("system:serviceaccount:shop:web".to_owned());
    let grants = vec![Grant { rights: vec![Right::Read.into()], ..Grant::default() }];
    let user = PutUserRequest {
        name: "web".to_owned(),
        grants: Some(Grants { grants }),
        identities: Some(Identities { identities: vec![Credential { kind: Some(account) }] }),
        ..PutUserRequest::default()
    };
    owner.put_user(user).await?;

    let web = User { name: "web".to_owned(), secret: server.token(AUDIENCE)? };
    reads_and_cannot_write(cluster, web.options(&certificates.client_ca())).await?;
    let reply = redis::open(cluster.redis_address(0)?, Some(&web)).await?.command(&["GET", "k"]).await?;
    ensure!(reply.bytes()? == b"1", "a Redis client gets {reply:?}");
    let response = text::Connection::open(cluster.text_address(0)?, Some(&web)).await?.send("GET|k").await?;
    ensure!(response == "OK|1", "a text client gets {response}");
    let url = format!("http://{}/api/v1/kv/k", cluster.http_address(0)?);
    curl(&["--oauth2-bearer", &web.secret, &url]).await?.json(200)?;

    let foreign = server.token("https://kubernetes.default.svc")?;
    let refused = curl(&["--oauth2-bearer", &foreign, &url]).await?.json(401)?.to_string();
    ensure!(refused.contains("trilith/NAMESPACE/CLUSTER"), "the reason is missing: {refused}");
    Ok(())
}

async fn users_use_their_certificates(cluster: &Cluster, certificates: &Certificates) -> anyhow::Result<()> {
    let name = "spiffe://example.com/ann";
    let create = ["user", "create", "ann", "--role", "reader", "--certificate", name];
    cluster.trilith_as_owner(&create).await?.exited_with(0)?;
    let folder = certificates.create_user_certificate(name).await?;
    let ca = certificates.client_ca();
    let certificate = folder.join("tls.crt");
    let key = folder.join("tls.key");
    let tls = Tls::Certificate { ca: ca.clone(), certificate: certificate.clone(), key: key.clone() };
    reads_and_cannot_write(cluster, Options { tls: Some(tls), ..Options::default() }).await?;

    let [ca, certificate, key] = [&ca, &certificate, &key].map(|file| file.display().to_string());
    let url = format!("https://{}/api/v1/kv/k", cluster.http_address(0)?);
    curl(&["--cacert", &ca, "--cert", &certificate, "--key", &key, &url]).await?.json(200)?;
    curl(&["--cacert", &ca, &url]).await?.with_status(401)?;

    let contexts = folder.join("contexts.yaml").display().to_string();
    let environment = [("TRILITH_CONTEXTS", &*contexts), ("TRILITH_ENDPOINT", "")];
    let endpoint = cluster.endpoint(0)?;
    let login = ["login", &endpoint, "--ca", &ca, "--cert", &certificate, "--key", &key];
    run("trilith", &login, &environment).await?.exited_with(0)?;
    let value = run("trilith", &["get", "k"], &environment).await?.success()?;
    ensure!(value.trim() == "1", "trilith printed {value:?}");
    Ok(())
}

/// Waits until the node knows the user of these options, who has only the right to read.
async fn reads_and_cannot_write(cluster: &Cluster, options: Options) -> anyhow::Result<()> {
    let table = cluster.client_with(options)?.table("default");
    until("the user can read", async || {
        let item = table.get("k").await?;
        ensure!(item.is_some_and(|item| item.value == "1"), "the item is missing");
        Ok(())
    })
    .await?;
    let written = table.put("k", "2", PutOptions::default()).await;
    ensure!(matches!(written, Err(Error::PermissionDenied(_))), "a write returned {written:?}");
    Ok(())
}

/// Signs tokens like the API server of Kubernetes.
struct ApiServer {
    key: EcdsaKeyPair,
    random: SystemRandom,
}

impl ApiServer {
    fn new() -> anyhow::Result<Self> {
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random);
        let document = document.map_err(|_| anyhow!("cannot create a key"))?;
        let key = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random);
        Ok(Self { key: key.map_err(|error| anyhow!("cannot use the key: {error}"))?, random })
    }

    fn token_issuer(&self) -> TokenIssuer {
        // The first byte says that both coordinates follow.
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|number| URL_SAFE_NO_PAD.encode(number));
        let keys = json!({ "keys": [{ "kid": "1", "kty": "EC", "crv": "P-256", "x": x, "y": y }] });
        let issuer = "https://api".to_owned();
        let audience = AUDIENCE.to_owned();
        TokenIssuer { issuer, audience, keys: keys.to_string() }
    }

    fn token(&self, audience: &str) -> anyhow::Result<String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let header = json!({ "alg": "ES256", "kid": "1" });
        let claims = json!({
            "iss": "https://api", "aud": [audience], "sub": "system:serviceaccount:shop:web",
            "iat": now, "nbf": now, "exp": now + 600,
        });
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(&self.random, signed.as_bytes());
        let signature = signature.map_err(|_| anyhow!("cannot sign a token"))?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}
