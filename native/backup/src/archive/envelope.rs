//! Compresses, encrypts and checksums the content of an object.
//!
//! An object is one Zstandard frame, inside an age file if there are recipients, so the standard
//! tools can open it. Its name ends with a checksum of the rest of the name and of the stored
//! bytes. Corruption and mix-ups can therefore be found without the key.

use crate::error::{BackupError, ErrorKind};
use age::{DecryptError, Decryptor, Encryptor, IdentityFile};
use aws_lc_rs::digest::{Context, SHA256};
use raft_kv_protocol::config::REQUEST_BYTES_CEILING;
use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write as _};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

/// An object is closed when its content has this many bytes.
pub(crate) const CONTENT_BYTES: usize = 8 << 20;

/// No object and no content is larger. The last entry of a segment may be the largest request.
pub(crate) const OBJECT_BYTES_MAX: usize = REQUEST_BYTES_CEILING + 3 * CONTENT_BYTES;

/// The fastest regular level, so that the archiver keeps up with a busy cluster.
const COMPRESSION_LEVEL: i32 = 1;

const PLAIN: &str = "zst";
const ENCRYPTED: &str = "zst.age";

/// A public key of age, such as `age1ql3z7h...`.
#[derive(Clone)]
pub struct Recipient {
    text: String,
    key: Arc<dyn age::Recipient + Send + Sync>,
}

impl FromStr for Recipient {
    type Err = &'static str;

    #[expect(deprecated, reason = "age-keygen makes X25519 keys unless it is told otherwise")]
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text.parse::<age::x25519::Recipient>(), text.parse::<age::pq::Recipient>()) {
            (Ok(key), _) => Ok(Self { text: text.to_owned(), key: Arc::new(key) }),
            (_, Ok(key)) => Ok(Self { text: text.to_owned(), key: Arc::new(key) }),
            _ => Err("expected a public key from age-keygen, which starts with age1"),
        }
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The keys of an archive. The default neither encrypts nor decrypts.
#[derive(Default)]
pub struct Keys {
    recipients: Vec<Recipient>,
    identities: Vec<Box<dyn age::Identity + Send + Sync>>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

/// Why an object cannot be opened.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    Corrupt,
    /// It is intact, but none of the identities decrypts it.
    NoKey,
}

impl Keys {
    /// Encrypts new objects for each of `recipients`, if there are any.
    ///
    /// # Errors
    /// age does not permit this combination.
    pub fn for_writing(recipients: Vec<Recipient>) -> Result<Self, BackupError> {
        let keys = Self { recipients, ..Self::default() };
        if keys.encrypts() && keys.encryptor().is_err() {
            let message = "post-quantum and classic recipients cannot be mixed; give one kind";
            return Err(ErrorKind::Usage.because(message.to_owned()));
        }
        Ok(keys)
    }

    /// Decrypts with the private keys in `file`, as age-keygen writes them.
    ///
    /// # Errors
    /// The file cannot be read, or has something else in it.
    pub fn for_reading(file: Option<&Path>) -> Result<Self, BackupError> {
        let Some(path) = file else { return Ok(Self::default()) };
        let read = || {
            let text = raft_kv_text::read(File::open(path)?, 1 << 20)?;
            let lines = Vec::from_iter(text.lines().map(str::trim)).join("\n");
            let identities = IdentityFile::from_buffer(lines.as_bytes())?.into_identities();
            let identities =
                Some(identities.map_err(io::Error::other)?).filter(|it| !it.is_empty());
            identities.ok_or_else(|| io::Error::other("no line of it is a private key"))
        };
        let identities = read().map_err(|error| {
            let path = path.display();
            ErrorKind::Usage
                .because(format!("cannot read {path} ({error}); give a file from age-keygen"))
        })?;
        Ok(Self { identities, ..Self::default() })
    }

    pub(crate) fn encrypts(&self) -> bool {
        !self.recipients.is_empty()
    }

    /// The end of the names of new objects. It identifies the set of recipients.
    pub(crate) fn extension(&self) -> String {
        let mut texts: Vec<&str> = self.recipients.iter().map(|it| it.text.as_str()).collect();
        texts.sort_unstable();
        let fingerprint = &checksum(&texts.concat(), &[])[..8];
        if self.encrypts() { format!("{fingerprint}.{ENCRYPTED}") } else { PLAIN.to_owned() }
    }

    fn encryptor(&self) -> Result<Encryptor, age::EncryptError> {
        Encryptor::with_recipients(self.recipients.iter().map(|it| &*it.key as &dyn age::Recipient))
    }

    /// Returns the name and the bytes of the object with this `stem` and `content`.
    pub(crate) fn seal(&self, stem: &str, content: &[u8]) -> (String, Vec<u8>) {
        let seal = || {
            let compressed = zstd::bulk::compress(content, COMPRESSION_LEVEL)?;
            if !self.encrypts() {
                return Ok(compressed);
            }
            let mut writer = self.encryptor().map_err(io::Error::other)?.wrap_output(Vec::new())?;
            writer.write_all(&compressed)?;
            writer.finish()
        };
        let bytes = seal().expect("the recipients are checked, and memory cannot fail");
        (format!("{stem}.{}.{}", checksum(stem, &bytes), self.extension()), bytes)
    }

    /// Returns the content of the object with this `name` and these `bytes`.
    pub(crate) fn open(&self, name: &str, bytes: &[u8]) -> Result<Vec<u8>, Unreadable> {
        if !is_intact(name, bytes) {
            return Err(Unreadable::Corrupt);
        }
        if !is_encrypted(name) {
            return decompress(bytes);
        }
        let identities = self.identities.iter().map(|it| &**it as &dyn age::Identity);
        match Decryptor::new_buffered(bytes).and_then(|it| it.decrypt(identities)) {
            Ok(reader) => decompress(reader),
            Err(DecryptError::NoMatchingKeys) => Err(Unreadable::NoKey),
            Err(_) => Err(Unreadable::Corrupt),
        }
    }
}

pub(crate) fn is_encrypted(name: &str) -> bool {
    name.ends_with(ENCRYPTED)
}

/// Whether `bytes` match the checksum in `name`.
pub(crate) fn is_intact(name: &str, bytes: &[u8]) -> bool {
    let mut pieces = name.splitn(3, '.');
    let stem = pieces.next().unwrap_or_default();
    pieces.next() == Some(&checksum(stem, bytes))
}

/// The first 64 bits of the SHA-256 of `stem` and `bytes`, in hexadecimal.
fn checksum(stem: &str, bytes: &[u8]) -> String {
    let mut hash = Context::new(&SHA256);
    hash.update(stem.as_bytes());
    hash.update(bytes);
    hash.finish().as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn decompress(compressed: impl Read) -> Result<Vec<u8>, Unreadable> {
    let mut content = Vec::new();
    let limit = OBJECT_BYTES_MAX as u64;
    match zstd::Decoder::new(compressed).and_then(|it| it.take(limit).read_to_end(&mut content)) {
        Ok(length) if length < OBJECT_BYTES_MAX => Ok(content),
        _ => Err(Unreadable::Corrupt),
    }
}
