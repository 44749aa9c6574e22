//! The connection phase: greeting, TLS, authentication. Nothing is sent before TLS but the request
//! for it.

use sha1::{Digest, Sha1};
use sha2::Sha256;
use sqlx::mysql::MySqlSslMode;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    Target,
    packets::{EOF, LIMIT, OK, Packets, Reader, malformed},
};
use crate::{
    backend::{
        Failure, Sent,
        common::{text::one_line, tls},
        mysql::failure::Error,
    },
    error::ErrorKind,
};

const CLIENT_SSL: u32 = 1 << 11;

/// `LONG_PASSWORD`, `FOUND_ROWS`, `CONNECT_WITH_DB`, `PROTOCOL_41`, `SSL`, `TRANSACTIONS`,
/// `SECURE_CONNECTION`, `MULTI_STATEMENTS`, `MULTI_RESULTS` and `PLUGIN_AUTH`.
const CAPABILITIES: u32 = 0x000b_aa0b;
const UTF8MB4: u8 = 45;

const NATIVE: &[u8] = b"mysql_native_password";
const CACHING_SHA2: &[u8] = b"caching_sha2_password";
/// For IAM, LDAP and PAM logins.
const CLEARTEXT: &[u8] = b"mysql_clear_password";

/// Any stream of bytes.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for S {}

/// Logs in over TLS; `None` if the server offers none.
pub(super) async fn log_in(
    stream: impl Stream + 'static,
    settings: rustls::ClientConfig,
    target: Target<'_>,
) -> Result<Option<Packets<Box<dyn Stream>>>, Error> {
    let sequence = 0;
    let mut plain = Packets { stream, sequence };
    let greeting = Greeting::parse(&plain.receive().await?)?;
    if !greeting.offers_tls {
        return Ok(None);
    }
    let mut response = [CAPABILITIES, LIMIT].map(u32::to_le_bytes).concat();
    response.push(UTF8MB4);
    response.resize(32, 0);
    plain.send(&response).await?;

    let Target { options, .. } = target;
    let stream = tls::handshake(settings, options.get_host(), plain.stream).await?;
    let mut packets = Packets::<Box<dyn Stream>> {
        stream: Box::new(tls::Alerting::new(stream)),
        sequence: plain.sequence,
    };
    let password = target.password.unwrap_or_default();
    let proof = proof(greeting.plugin, password, &greeting.nonce)?;
    response.extend(terminated(options.get_username()));
    response.push(proof.len() as u8);
    response.extend(proof);
    response.extend(terminated(options.get_database().unwrap_or_default()));
    response.extend([greeting.plugin, &[0]].concat());
    packets.send(&response).await?;
    let is_required = !matches!(options.get_ssl_mode(), MySqlSslMode::Preferred);
    authenticate(&mut packets, password, is_required).await?;
    Ok(Some(packets))
}

struct Greeting {
    offers_tls: bool,
    nonce: Vec<u8>,
    /// One that sends a hash. If the account has another, the server asks to switch.
    plugin: &'static [u8],
}

impl Greeting {
    fn parse(message: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader(message.strip_prefix(&[10]).ok_or_else(malformed)?);
        let _version = reader.terminated();
        let _connection_id = reader.take(4)?;
        let mut nonce = reader.take(9)?[..8].to_vec();
        let offers_tls = reader.fixed(2)? & u64::from(CLIENT_SSL) != 0;
        let _charset_status_and_capabilities = reader.take(5)?;
        let length = usize::from(reader.take(11)?[0]).saturating_sub(8).max(13);
        nonce.extend(&reader.take(length)?[..12]);
        let is_sha2 = reader.terminated() == CACHING_SHA2;
        let plugin = if is_sha2 { CACHING_SHA2 } else { NATIVE };
        Ok(Self {
            offers_tls,
            nonce,
            plugin,
        })
    }
}

/// Answers the server until it accepts or refuses the login.
async fn authenticate(
    packets: &mut Packets<Box<dyn Stream>>,
    password: &str,
    allows_cleartext: bool,
) -> Result<(), Error> {
    const MORE_DATA: u8 = 1;
    const WAS_CACHED: u8 = 3;
    const NOT_CACHED: u8 = 4;
    loop {
        match &packets.receive().await?[..] {
            [OK, ..] => return Ok(()),
            [MORE_DATA, WAS_CACHED] => {}
            [MORE_DATA, NOT_CACHED] => packets.send(&terminated(password)).await?,
            [EOF, switch @ ..] => {
                let mut reader = Reader(switch);
                let plugin = reader.terminated();
                if plugin == CLEARTEXT && !allows_cleartext {
                    return Err(Error::login_needs_tls());
                }
                let nonce = reader.0.get(..20).unwrap_or(reader.0);
                packets.send(&proof(plugin, password, nonce)?).await?;
            }
            _ => return Err(malformed()),
        }
    }
}

/// What an authentication plugin sends first.
fn proof(plugin: &[u8], password: &str, nonce: &[u8]) -> Result<Vec<u8>, Error> {
    let xor = |left: &[u8], right: &[u8]| left.iter().zip(right).map(|(a, b)| a ^ b).collect();
    Ok(match plugin {
        NATIVE | CACHING_SHA2 if password.is_empty() => Vec::new(),
        NATIVE => {
            let hash = Sha1::digest(password);
            let mask = Sha1::digest([nonce, &Sha1::digest(hash)].concat());
            xor(&hash, &mask)
        }
        CACHING_SHA2 => {
            let hash = Sha256::digest(password);
            let mask = Sha256::digest([&Sha256::digest(hash), nonce].concat());
            xor(&hash, &mask)
        }
        b"sha256_password" | CLEARTEXT => terminated(password),
        _ => {
            let plugin = one_line(&String::from_utf8_lossy(plugin));
            let message = format!("the authentication plugin {plugin} is not supported");
            let hint = "use an account with caching_sha2_password or mysql_native_password";
            let failure = Failure::new(ErrorKind::Denied, Sent::No, message);
            return Err(failure.with_hint(hint).into());
        }
    })
}

fn terminated(text: &str) -> Vec<u8> {
    [text.as_bytes(), &[0]].concat()
}

#[cfg(test)]
mod tests {
    #[test]
    fn any_greeting_is_read_or_refused() {
        bolero::check!().for_each(|bytes: &[u8]| {
            let _ = super::Greeting::parse(&[&[10], bytes].concat());
        });
    }
}
