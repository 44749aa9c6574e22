//! The client's side of the authentication plugins.

use ed25519_dalek::{
    VerifyingKey,
    hazmat::{ExpandedSecretKey, raw_sign},
};
use rsa::{PublicKey, pkcs8::DecodePublicKey};
use sha1::{Digest, Sha1};
use sha2::{Sha256, Sha512};

use super::{
    Channel,
    packets::{EOF, OK, Reader, malformed, terminated},
};
use crate::{
    backend::{
        Failure, Sent,
        common::{connection::net, login::files, text::one_line, warnings},
        mysql::{
            endpoint::{Endpoint, KeySource},
            failure::Error,
        },
    },
    error::ErrorKind,
};

pub(super) const NATIVE: &[u8] = b"mysql_native_password";
pub(super) const CACHING_SHA2: &[u8] = b"caching_sha2_password";
const SHA256: &[u8] = b"sha256_password";
const ED25519: &[u8] = b"client_ed25519";
/// For IAM, LDAP and PAM logins.
const CLEARTEXT: &[u8] = b"mysql_clear_password";

const MORE_DATA: u8 = 1;
const WAS_CACHED: u8 = 3;
const NOT_CACHED: u8 = 4;
const SHA256_KEY_REQUEST: u8 = 1;
const CACHING_SHA2_KEY_REQUEST: u8 = 2;

const KEY_HINT: &str = "use TLS, or add server-public-key-path=PATH to the URL, or \
    get-server-public-key=true on a trusted network";

/// The state of one login.
pub(super) struct Authenticator<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) has_tls: bool,
    /// From the URL's key file.
    pub(super) key: Option<PublicKey>,
    pub(super) nonce: Vec<u8>,
}

impl Authenticator<'_> {
    /// Answers the server until it accepts or refuses the login.
    pub(super) async fn finish(mut self, channel: &mut Channel) -> Result<(), Error> {
        let is_secure = self.has_tls || self.endpoint.socket.is_some();
        let needs_cache = !is_secure && matches!(self.endpoint.public_key, KeySource::None);
        loop {
            let response = match &channel.receive().await?[..] {
                [OK, ..] => return Ok(()),
                [MORE_DATA, WAS_CACHED] => {
                    if needs_cache {
                        warnings::advise(format!(
                            "this MySQL login depends on the server's password cache, and will \
                             fail after a restart: {KEY_HINT}"
                        ));
                    } else if !is_secure {
                        self.advise_on_key();
                    }
                    continue;
                }
                [MORE_DATA, NOT_CACHED] if is_secure => terminated(&self.endpoint.password),
                [MORE_DATA, NOT_CACHED] if needs_cache => {
                    let message = "the password is wrong or not in the server's cache, and \
                        caching_sha2_password needs TLS or the server's public key to check it";
                    return Err(denied(message, KEY_HINT));
                }
                [MORE_DATA, NOT_CACHED] => self.encrypt(channel, CACHING_SHA2_KEY_REQUEST).await?,
                [EOF, switch @ ..] => {
                    let mut reader = Reader(switch);
                    let plugin = reader.terminated();
                    let length = if plugin == ED25519 { 32 } else { 20 };
                    self.nonce = reader.0.get(..length).unwrap_or(reader.0).into();
                    if plugin == SHA256 && !self.has_tls && !self.endpoint.password.is_empty() {
                        // For this plugin, the `mysql` client too fetches the key without an option.
                        self.encrypt(channel, SHA256_KEY_REQUEST).await?
                    } else {
                        self.first_response(plugin)?
                    }
                }
                _ => return Err(malformed()),
            };
            channel.send(&response).await?;
        }
    }

    pub(super) fn first_response(&self, plugin: &[u8]) -> Result<Vec<u8>, Error> {
        let (password, nonce) = (&self.endpoint.password, &self.nonce[..]);
        Ok(match plugin {
            NATIVE | CACHING_SHA2 if password.is_empty() => Vec::new(),
            NATIVE => {
                let hash = Sha1::digest(password);
                xor(&hash, &Sha1::digest([nonce, &Sha1::digest(hash)].concat()))
            }
            CACHING_SHA2 => {
                let hash = Sha256::digest(password);
                let mask = Sha256::digest([&Sha256::digest(hash), nonce].concat());
                xor(&hash, &mask)
            }
            // The password, of any length, takes the place of the 32-byte seed.
            ED25519 => {
                let secret = ExpandedSecretKey::from_bytes(&Sha512::digest(password).into());
                let signature = raw_sign::<Sha512>(&secret, nonce, &VerifyingKey::from(&secret));
                signature.to_bytes().into()
            }
            CLEARTEXT if !self.endpoint.allows_cleartext => {
                let hint = "use ssl-mode=VERIFY_IDENTITY or REQUIRED; for a local proxy without \
                    TLS, add enable-cleartext-plugin=true; a pool needs enable_cleartext_plugin";
                return Err(denied(
                    "this account's authentication plugin asks for a cleartext password",
                    hint,
                ));
            }
            SHA256 | CLEARTEXT => terminated(password),
            _ => {
                let plugin = one_line(&String::from_utf8_lossy(plugin));
                return Err(denied(
                    &format!("the authentication plugin {plugin} is not supported"),
                    "use an account with caching_sha2_password, ed25519 or mysql_native_password",
                ));
            }
        })
    }

    fn advise_on_key(&self) {
        if matches!(self.endpoint.public_key, KeySource::Unspecified) {
            warnings::advise(format!(
                "unless the server has cached it, this MySQL login encrypts the password with an \
                 unverified RSA key from the server: {KEY_HINT}"
            ));
        }
    }

    /// The password under the server's RSA key. Without a key file, `request` fetches the key.
    async fn encrypt(&self, channel: &mut Channel, request: u8) -> Result<Vec<u8>, Error> {
        let mut key = self.key.clone();
        if key.is_none() {
            self.advise_on_key();
            channel.send(&[request]).await?;
            key = channel
                .receive()
                .await?
                .strip_prefix(&[MORE_DATA])
                .and_then(parse_key);
        }
        let hint = "connect with TLS";
        let key = key.ok_or_else(|| denied("the server has no usable RSA key", hint))?;
        let masked = xor(&terminated(&self.endpoint.password), &self.nonce);
        let failed = |error| {
            denied(
                &format!("cannot encrypt the password with RSA: {error}"),
                hint,
            )
        };
        key.oaep_encrypt::<Sha1>(&masked).map_err(failed)
    }
}

/// Reads the key file even if this login will not need it, so that a mistake shows before a restart.
pub(super) async fn load_key(source: &KeySource) -> Result<Option<PublicKey>, Failure> {
    let KeySource::File(path, files) = source.clone() else {
        return Ok(None);
    };
    net::off_runtime(move || {
        parse_key(&files.read(&path)?).map(Some).ok_or_else(|| {
            Failure::invalid(format!("no RSA public key in {path:?}"))
                .with_hint("use a copy of public_key.pem from the server's data directory")
        })
    })
    .await
}

fn parse_key(pem: &[u8]) -> Option<PublicKey> {
    let pem = files::text(pem);
    // The file that MySQL generates ends with a zero byte.
    PublicKey::from_public_key_pem(pem.trim_matches(|it| it <= ' ')).ok()
}

fn xor(bytes: &[u8], mask: &[u8]) -> Vec<u8> {
    bytes
        .iter()
        .zip(mask.iter().cycle())
        .map(|(a, b)| a ^ b)
        .collect()
}

fn denied(message: &str, hint: &'static str) -> Error {
    Failure::new(ErrorKind::Denied, Sent::No, message)
        .with_hint(hint)
        .into()
}
