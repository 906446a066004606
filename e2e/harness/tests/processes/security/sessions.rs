//! The session of a browser, which is a cookie.

use anyhow::{Context as _, ensure};
use e2e::Cluster;
use e2e::cluster::security::{Certificates, User};
use e2e::curl::curl;

/// Logs in as a browser does. Returns the cookie.
pub async fn log_in(cluster: &Cluster, certificates: &Certificates, user: &User) -> anyhow::Result<String> {
    let ca = certificates.client_ca().display().to_string();
    let url = format!("https://{}/api/v1/session", cluster.http_address(0)?);
    let login = format!("{}:{}", user.name, user.secret);
    let response = curl(&["--cacert", &ca, "--user", &login, "-X", "POST", &url]).await?.with_status(200)?;
    let (cookie, attributes) = response
        .header("set-cookie")
        .and_then(|cookie| cookie.split_once("; "))
        .context("the login sets no cookie")?;
    ensure!(
        attributes == "Path=/; Max-Age=43200; HttpOnly; SameSite=Strict; Secure",
        "the cookie has the attributes {attributes}"
    );
    Ok(cookie.to_owned())
}

/// The status of a read with this cookie and these arguments of curl.
pub async fn status_with_session(
    cluster: &Cluster,
    certificates: &Certificates,
    session: &str,
    arguments: &[&str],
) -> anyhow::Result<u16> {
    let ca = certificates.client_ca().display().to_string();
    let cookie = format!("Cookie: {session}");
    let url = format!("https://{}/api/v1/kv/k", cluster.http_address(0)?);
    Ok(curl(&[&["--cacert", &ca, "-H", &cookie, &url], arguments].concat()).await?.status)
}

/// Checks that a session of a reader has the rights of its user, and only for pages of the node.
pub async fn sessions_are_safe(
    cluster: &Cluster,
    certificates: &Certificates,
    user: &User,
) -> anyhow::Result<()> {
    let session = log_in(cluster, certificates, user).await?;
    let own = format!("Origin: https://{}", cluster.http_address(0)?);
    let watch = format!("https://{}/api/v1/watch", cluster.http_address(0)?);
    let foreign = ["-H", "Origin: https://evil.example"];
    let requests: [(&[&str], u16); 4] = [
        (&[], 200),
        (&["-X", "DELETE", "-H", &own], 403),
        (&["-X", "DELETE", foreign[0], foreign[1]], 403),
        (&["-H", "Host: evil.example"], 421),
    ];
    for (arguments, expected) in requests {
        let status = status_with_session(cluster, certificates, &session, arguments).await?;
        ensure!(status == expected, "{arguments:?} gets {status}, expected {expected}");
    }
    let ca = certificates.client_ca().display().to_string();
    let cookie = format!("Cookie: {session}");
    // The node must refuse the origin, although the user may watch the table, and may log out.
    let common = ["--cacert", &ca, "-H", &cookie, foreign[0], foreign[1]];
    curl(&[&common[..], &[watch.as_str()]].concat()).await?.problem(403, "origin-not-allowed")?;
    let url = format!("https://{}/api/v1/session", cluster.http_address(0)?);
    curl(&[&common[..], &["-X", "DELETE", &url]].concat()).await?.problem(403, "origin-not-allowed")?;
    // A stolen session cannot be extended.
    let without_secret = ["--cacert", &ca, "-H", &cookie, "-X", "POST", &url];
    curl(&without_secret).await?.problem(401, "unauthenticated")?;

    let changed = format!("{session}A");
    let status = status_with_session(cluster, certificates, &changed, &[]).await?;
    ensure!(status == 401, "a forged session gets {status}");
    Ok(())
}
