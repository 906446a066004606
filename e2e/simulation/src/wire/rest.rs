//! HTTP/1.1 with raw values.

use super::Connection;

pub struct Response {
    pub status: u16,
    /// From the entity tag, such as `"7b"`.
    pub version: Option<u64>,
    pub body: String,
}

/// Sends a request such as `GET /readyz`. Each of the further headers ends with a line break.
pub async fn request(connection: &mut Connection, line: &str, headers: &str, body: &str) -> Option<Response> {
    let request = format!(
        "{line} HTTP/1.1\r\nhost: localhost\r\naccept: application/octet-stream\r\n\
         content-type: application/octet-stream\r\ncontent-length: {}\r\n{headers}\r\n{body}",
        body.len()
    );
    connection.send(request.as_bytes()).await?;
    connection.receive(parse).await
}

fn parse(bytes: &[u8]) -> Option<(Response, usize)> {
    let (head, rest) = std::str::from_utf8(bytes).ok()?.split_once("\r\n\r\n")?;
    let number =
        |text: &str| text.trim_matches(['"', 'b']).parse::<u64>().expect("the response has a number here");
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)).map(number);
    let body = rest.get(..header("content-length: ").unwrap_or(0) as usize)?;
    let status = number(head.split(' ').nth(1)?) as u16;
    let response = Response { status, version: header("etag: "), body: body.to_owned() };
    Some((response, bytes.len() - rest.len() + body.len()))
}
