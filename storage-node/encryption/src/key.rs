//! The key of the data, and the user's keys that protect it.
//!
//! A random data key encrypts all files. It is stored beside them, encrypted with the user's key. So
//! a new key of the user replaces only that copy, and no data is written again.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};

use crate::cipher::{Cipher, NoRandomness, random_bytes};

const MAGIC: &[u8; 16] = b"trilith-datakey1";
/// 32 random bytes in Base64 have 44 characters. A password is shorter.
const MIN_KEY_CHARACTERS: usize = 32;

/// Why the data cannot be decrypted.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// There is no key, or one that could be guessed.
    #[error(
        "each line must be a key of at least {MIN_KEY_CHARACTERS} random characters, as `openssl rand -base64 32` prints it"
    )]
    Weak,
    /// The data key was encrypted with another key, or its file is damaged.
    #[error("none of its keys can decrypt the data: add the previous key as another line")]
    Wrong,
    /// There are no random numbers.
    #[error(transparent)]
    Random(#[from] NoRandomness),
}

/// The keys of the user: the current one, and previous ones that can still decrypt.
pub struct UserKeys {
    current: LessSafeKey,
    previous: Vec<LessSafeKey>,
}

impl UserKeys {
    /// Reads a file with one key per line. The first one is the current one.
    pub fn parse(text: &[u8]) -> Result<Self, KeyError> {
        let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
        let mut keys = lines.map(|line| {
            let hash = digest(&SHA256, line);
            let key = UnboundKey::new(&AES_256_GCM, hash.as_ref()).map_err(|_| KeyError::Weak)?;
            if line.len() < MIN_KEY_CHARACTERS { Err(KeyError::Weak) } else { Ok(LessSafeKey::new(key)) }
        });
        Ok(Self { current: keys.next().ok_or(KeyError::Weak)??, previous: keys.collect::<Result<_, _>>()? })
    }

    /// Encrypts a data key with the current key.
    fn wrap(&self, key: &[u8; 32]) -> Result<Vec<u8>, KeyError> {
        let nonce: [u8; NONCE_LEN] = random_bytes()?;
        let mut sealed = key.to_vec();
        let nonce_of_key = Nonce::assume_unique_for_key(nonce);
        let done = self.current.seal_in_place_append_tag(nonce_of_key, Aad::from(MAGIC), &mut sealed);
        done.map_err(|_| KeyError::Wrong)?;
        Ok([&MAGIC[..], &nonce, &sealed].concat())
    }
}

/// The cipher of a data folder, and the new contents of its key file if that must be written.
#[derive(Debug)]
pub struct OpenedKey {
    pub cipher: Cipher,
    /// The data key, encrypted with the current key of the user. None: it is stored already.
    pub unsaved: Option<Vec<u8>>,
}

impl OpenedKey {
    /// Creates a data key.
    pub fn create(keys: &UserKeys) -> Result<Self, KeyError> {
        let key = random_bytes()?;
        Ok(Self { cipher: Cipher::new(&key), unsaved: Some(keys.wrap(&key)?) })
    }

    /// Decrypts the stored data key.
    pub fn open(stored: &[u8], keys: &UserKeys) -> Result<Self, KeyError> {
        let (nonce, sealed) =
            stored.strip_prefix(MAGIC).and_then(|rest| rest.split_first_chunk()).ok_or(KeyError::Wrong)?;
        let decrypt = |with: &LessSafeKey| -> Option<[u8; 32]> {
            let mut sealed = sealed.to_vec();
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let key: &[u8] = with.open_in_place(nonce, Aad::from(MAGIC), &mut sealed).ok()?;
            key.try_into().ok()
        };
        if let Some(key) = decrypt(&keys.current) {
            return Ok(Self { cipher: Cipher::new(&key), unsaved: None });
        }
        let key = keys.previous.iter().find_map(decrypt).ok_or(KeyError::Wrong)?;
        Ok(Self { cipher: Cipher::new(&key), unsaved: Some(keys.wrap(&key)?) })
    }
}
