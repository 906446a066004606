//! The optional encryption of files with AES-256-GCM. Each file has its own key, which is derived from
//! the key of the store and a random salt. So the number of a block can be its nonce.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use sha2::{Digest as _, Sha256};

/// The length of the tag that AES-GCM appends to a block.
pub(crate) const TAG_BYTES: usize = 16;
/// 32 random bytes in Base64 have 44 characters. A password is shorter.
const MIN_KEY_CHARACTERS: usize = 32;

const ID_BYTES: usize = 16;

/// The random part of a file's key, which is stored in the file.
pub(crate) type Salt = [u8; 16];

/// The key of a store.
#[derive(Clone)]
pub(crate) struct EncryptionKey([u8; 32]);

/// The encryption of one file, if it is encrypted.
#[derive(Debug, Clone)]
pub(crate) struct FileCipher(Option<LessSafeKey>);

/// The keys of a store. The first one encrypts new files, and all decrypt. None stands for plain files.
#[derive(Debug, Clone)]
pub(crate) struct KeyRing(Arc<[Option<EncryptionKey>]>);

impl KeyRing {
    /// A single key, or an empty ring.
    pub(crate) fn new(key: Option<EncryptionKey>) -> Self {
        Self(key.into_iter().map(Some).collect())
    }

    /// Parses one key on each line, or the word `none`.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
        let keys =
            lines.map(|line| if line == b"none" { Some(None) } else { EncryptionKey::parse(line).map(Some) });
        keys.collect::<Option<Arc<[_]>>>().filter(|keys| !keys.is_empty()).map(Self)
    }

    /// The key for new files.
    pub(crate) fn current(&self) -> Option<&EncryptionKey> {
        self.0.first()?.as_ref()
    }

    /// Whether plain files are accepted. Anyone who can write to the store can forge them.
    pub(crate) fn accepts_plain(&self) -> bool {
        self.is_empty() || self.0.iter().any(Option::is_none)
    }

    /// Whether there is neither a key nor the word `none`.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The possible encryptions of the file with this salt.
    pub(crate) fn ciphers(&self, salt: &Salt) -> Vec<FileCipher> {
        self.0.iter().flatten().map(|key| key.cipher(salt)).collect()
    }
}

impl EncryptionKey {
    /// Parses a key: a line of random characters.
    pub(crate) fn parse(line: &[u8]) -> Option<Self> {
        (line.len() >= MIN_KEY_CHARACTERS).then(|| Self(Sha256::digest(line).into()))
    }

    /// Identifies the key, but does not reveal it.
    pub(crate) fn id(&self) -> Bytes {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), b"id");
        tag.as_ref().iter().copied().take(ID_BYTES).collect()
    }

    /// The encryption of the file with this salt.
    pub(crate) fn cipher(&self, salt: &Salt) -> FileCipher {
        let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), salt);
        let key = UnboundKey::new(&AES_256_GCM, key.as_ref()).expect("a SHA-256 hash has 32 bytes");
        FileCipher(Some(LessSafeKey::new(key)))
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptionKey({} secret bytes)", self.0.len())
    }
}

impl FileCipher {
    /// A file without encryption.
    pub(crate) const NONE: Self = Self(None);

    /// The number of bytes by which a block grows.
    pub(crate) fn overhead(&self) -> usize {
        if self.0.is_some() { TAG_BYTES } else { 0 }
    }

    /// Encrypts a block. `header` is authenticated with it.
    pub(crate) fn seal(&self, number: u64, header: [u8; 8], block: &mut Vec<u8>) {
        if let Some(key) = &self.0 {
            let sealed = key.seal_in_place_append_tag(nonce(number), Aad::from(header), block);
            sealed.expect("a block is far below the limit of AES-GCM");
        }
    }

    /// Decrypts a block. `None` if the key is another one, or the block was changed.
    pub(crate) fn open(&self, number: u64, header: [u8; 8], block: Bytes) -> Option<Bytes> {
        let Some(key) = &self.0 else { return Some(block) };
        let mut block = Vec::from(block);
        let length = key.open_in_place(nonce(number), Aad::from(header), &mut block).ok()?.len();
        block.truncate(length);
        Some(block.into())
    }
}

/// A random salt. Tests write the same files each time.
pub(crate) fn new_salt() -> Salt {
    let mut salt = [7; 16];
    if !cfg!(test) {
        SystemRandom::new().fill(&mut salt).expect("the operating system provides random bytes");
    }
    salt
}

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 8..].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_one_line_of_random_characters() {
        let key = |text: &str| Some(KeyRing::parse(text.as_bytes())?.current()?.0);
        let [base64, hexadecimal] =
            ["dGhlIHF1aWNrIGJyb3duIGZveCBqdW1wcyBvdmVyIGE=", &"0aF1".repeat(16)].map(key);
        assert!(base64.is_some() && hexadecimal.is_some() && base64 != hexadecimal);
        assert_eq!(key("\n dGhlIHF1aWNrIGJyb3duIGZveCBqdW1wcyBvdmVyIGE= \r\n"), base64);
        for bad in ["", "\n\n", "password", &format!("{}\npassword", "0aF1".repeat(16))] {
            assert_eq!(key(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_key_is_not_printed() {
        assert_eq!(format!("{:?}", EncryptionKey([9; 32])), "EncryptionKey(32 secret bytes)");
    }
}
