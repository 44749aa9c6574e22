//! The connection phase: greeting, TLS, authentication. Nothing is sent before TLS but the request
//! for it.

use std::io;

use tokio::{io::BufReader, net::TcpStream};

use super::{
    Channel, Stream,
    auth::{self, Authenticator, CACHING_SHA2, NATIVE},
    packets::{LIMIT, Packets, Reader, malformed, terminated},
};
use crate::backend::{
    Failure, Sent,
    common::{
        connection::{graceful::Graceful, net, tls},
        sql::ssl::Mode,
        warnings,
    },
    mysql::{endpoint::Endpoint, failure::Error, logins::Ticket},
};

const CLIENT_SSL: u32 = 1 << 11;

/// `LONG_PASSWORD`, `FOUND_ROWS`, `CONNECT_WITH_DB`, `PROTOCOL_41`, `TRANSACTIONS`,
/// `SECURE_CONNECTION`, `MULTI_STATEMENTS`, `MULTI_RESULTS` and `PLUGIN_AUTH`.
const CAPABILITIES: u32 = 0x000b_a20b;
const UTF8MB4: u8 = 45;

/// With its packet header.
const COM_QUIT: &[u8] = &[1, 0, 0, 0, 1];

pub(super) async fn log_in(endpoint: &Endpoint, ticket: Option<&Ticket>) -> Result<Channel, Error> {
    attempt(endpoint, ticket, false).await
}

async fn attempt(
    endpoint: &Endpoint,
    ticket: Option<&Ticket>,
    is_retry: bool,
) -> Result<Channel, Error> {
    // These come first, because an aborted handshake counts towards `max_connect_errors`.
    let server_name = endpoint.server_name.as_deref().ok_or_else(|| {
        Failure::invalid("cannot read the pool's TLS server name with this version of sqlx")
            .with_hint("use Config::from_url")
    })?;
    let key = auth::load_key(&endpoint.public_key).await?;
    let settings = match endpoint.mode {
        Mode::Disable => None,
        _ => Some(endpoint.tls.client_config().await?),
    };

    let stream = dial(endpoint, ticket).await?;
    let mut packets = Packets {
        stream,
        sequence: 0,
    };
    let Greeting {
        offers_tls,
        nonce,
        plugin,
    } = Greeting::parse(&packets.receive().await?)?;
    let settings = settings.filter(|_| offers_tls);
    let has_tls = settings.is_some();
    if !has_tls && endpoint.mode >= Mode::Require {
        return Err(Error::no_tls());
    }
    let capabilities = CAPABILITIES | if has_tls { CLIENT_SSL } else { 0 };
    let mut response = [capabilities, LIMIT].map(u32::to_le_bytes).concat();
    response.push(UTF8MB4);
    response.resize(32, 0);
    if let Some(settings) = settings {
        packets.send(&response).await?;
        let stream = match tls::handshake(settings, server_name, packets.stream).await {
            Err(error) if endpoint.mode < Mode::Require && endpoint.tls.cert.is_none() => {
                // One dropped connection is no reason to give up encryption.
                if !is_retry {
                    return Box::pin(attempt(endpoint, ticket, true)).await;
                }
                return Box::pin(retry_without_tls(endpoint, ticket, error.into())).await;
            }
            stream => stream?,
        };
        packets.stream = Box::new(tls::Alerting::new(stream));
    }

    let mut channel = Packets {
        stream: BufReader::new(Graceful::new(packets.stream)),
        sequence: packets.sequence,
    };
    let authenticator = Authenticator {
        endpoint,
        has_tls,
        key,
        nonce,
    };
    let hash = authenticator.first_response(plugin)?;
    response.extend(terminated(&endpoint.user));
    response.push(hash.len() as u8);
    response.extend(hash);
    response.extend(terminated(&endpoint.database));
    response.extend([plugin, &[0]].concat());
    channel.send(&response).await?;
    authenticator.finish(&mut channel).await?;
    channel.stream.get_mut().set_quit_message(COM_QUIT);
    Ok(channel)
}

/// Old servers offer only TLS versions or ciphers that rustls lacks.
async fn retry_without_tls(
    endpoint: &Endpoint,
    ticket: Option<&Ticket>,
    handshake: Error,
) -> Result<Channel, Error> {
    let plain = Endpoint {
        mode: Mode::Disable,
        allows_cleartext: false,
        ..endpoint.clone()
    };
    let cause = handshake.failure;
    let channel = log_in(&plain, ticket).await.map_err(|error| {
        // After a dropped connection, these refusals may only mean that the account requires TLS.
        if error.number.is_some_and(|it| !matches!(it, 1045 | 3159)) {
            return error;
        }
        let kind = if cause.is_transient() {
            cause.kind()
        } else {
            error.failure.kind()
        };
        let message = format!("{cause}; without TLS: {}", error.failure);
        Failure::new(kind, Sent::No, message).into()
    })?;
    warnings::advise(format!(
        "this MySQL connection is not encrypted, because the TLS handshake failed ({cause}): set \
         ssl-mode to REQUIRED or DISABLED"
    ));
    Ok(channel)
}

async fn dial(endpoint: &Endpoint, ticket: Option<&Ticket>) -> io::Result<Box<dyn Stream>> {
    match (&endpoint.socket, ticket) {
        #[cfg(unix)]
        (Some(path), _) => Ok(Box::new(tokio::net::UnixStream::connect(path).await?)),
        (None, Some(ticket)) => {
            let stream = TcpStream::connect(ticket.address).await?;
            ticket.established();
            net::keep_alive(&stream)?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream))
        }
        _ => Err(io::Error::other("this system has no Unix sockets")),
    }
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

#[cfg(test)]
mod tests {
    #[test]
    fn any_greeting_is_read_or_refused() {
        leasehold_fuzz::check!().for_each(|bytes: &[u8]| {
            let _ = super::Greeting::parse(&[&[10], bytes].concat());
        });
    }
}
