//! The files with the certificates of a node. The input is a whole file, and also the contents of a
//! certificate. The seed is a certificate that other nodes accept.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use runtime::security::tls::certificates::{load_for_clients, load_for_peers};

/// The key of the certificate in the seeds. Nothing else uses it.
const KEY: &str = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgnVSoh0jtkMp2Dtr/hH2z5gLq2ZXUtbQQqlirRcKN/cqhRANCAATOFFAg8LKlUsIVjcKhx5Mks2yz/qAAWG5zwrKLFKApeSffapqsgdnsU/qelXARqEMBhrinwBTWZ995flu+yPOR";

pub fn run(input: &[u8]) {
    let file = input.to_vec();
    let certificate = pem("CERTIFICATE", &BASE64_STANDARD.encode(input));
    let key = pem("PRIVATE KEY", KEY);
    for files in [
        [file.clone(), file.clone(), file.clone(), file],
        [certificate.clone(), certificate.clone(), key, certificate],
    ] {
        // Certificates for peers have further requirements.
        assert!(load_for_clients(&files).is_ok() || load_for_peers(&files).is_err());
    }
}

fn pem(label: &str, contents: &str) -> Vec<u8> {
    format!("-----BEGIN {label}-----\n{contents}\n-----END {label}-----\n").into_bytes()
}
