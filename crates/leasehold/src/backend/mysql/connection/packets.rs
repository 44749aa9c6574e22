//! The packets of the client/server protocol.

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::backend::mysql::failure::Error;

/// A payload of this length continues in the next packet.
const FULL: usize = 0xff_ffff;
/// The longest message that is accepted: twice the largest value of a lock row.
pub(super) const LIMIT: u32 = 32 << 20;

pub(super) const OK: u8 = 0x00;
pub(super) const EOF: u8 = 0xfe;
const ERROR: u8 = 0xff;
const NULL: u8 = 0xfb;

/// A stream of messages. It reads nothing ahead, so no plaintext can follow into a TLS session.
pub(super) struct Packets<S> {
    pub(super) stream: S,
    /// The number of the next packet.
    pub(super) sequence: u8,
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Packets<S> {
    pub(super) async fn send(&mut self, payload: &[u8]) -> Result<(), Error> {
        let mut bytes = Vec::with_capacity(payload.len() + 4);
        let terminator = payload.len().is_multiple_of(FULL).then_some(&[][..]);
        for chunk in payload.chunks(FULL).chain(terminator) {
            bytes.extend(&chunk.len().to_le_bytes()[..3]);
            bytes.push(self.sequence);
            bytes.extend(chunk);
            self.sequence = self.sequence.wrapping_add(1);
        }
        self.stream.write_all(&bytes).await?;
        Ok(self.stream.flush().await?)
    }

    /// The next message, which is not empty. An error packet becomes the error.
    pub(super) async fn receive(&mut self) -> Result<Vec<u8>, Error> {
        let mut payload = Vec::new();
        loop {
            let header = self.stream.read_u32_le().await?;
            let (start, length) = (payload.len(), header as usize & FULL);
            self.sequence = header.to_le_bytes()[3].wrapping_add(1);
            if start + length > LIMIT as usize {
                return Err(malformed());
            }
            payload.resize(start + length, 0);
            self.stream.read_exact(&mut payload[start..]).await?;
            if length < FULL {
                break;
            }
        }
        match &payload[..] {
            [] => Err(malformed()),
            [ERROR, low, high, b'#', _, _, _, _, _, message @ ..]
            | [ERROR, low, high, message @ ..] => {
                let number = u16::from_le_bytes([*low, *high]);
                Err(Error::server(number, &String::from_utf8_lossy(message)))
            }
            _ => Ok(payload),
        }
    }
}

pub(super) fn malformed() -> Error {
    Error::protocol("the server's reply is not MySQL's protocol")
}

pub(super) fn terminated(text: &str) -> Vec<u8> {
    [text.as_bytes(), &[0]].concat()
}

/// What is left to read of a message.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], Error> {
        self.0.split_off(..length).ok_or_else(malformed)
    }

    /// A little-endian integer of `length` bytes.
    pub(super) fn fixed(&mut self, length: usize) -> Result<u64, Error> {
        let bytes = self.take(length)?.iter();
        Ok(bytes.rfold(0, |sum, &byte| (sum << 8) | u64::from(byte)))
    }

    /// A length-encoded integer.
    pub(super) fn integer(&mut self) -> Result<u64, Error> {
        match self.fixed(1)? {
            small @ 0..=0xfa => Ok(small),
            0xfc => self.fixed(2),
            0xfd => self.fixed(3),
            0xfe => self.fixed(8),
            _ => Err(malformed()),
        }
    }

    /// A length-encoded string, or NULL.
    pub(super) fn value(&mut self) -> Result<Option<Vec<u8>>, Error> {
        if let Some(rest) = self.0.strip_prefix(&[NULL]) {
            self.0 = rest;
            return Ok(None);
        }
        let length = self.integer()?.try_into().map_err(|_| malformed())?;
        Ok(Some(self.take(length)?.into()))
    }

    /// A string up to a zero byte or the end.
    pub(super) fn terminated(&mut self) -> &'a [u8] {
        let mut parts = self.0.splitn(2, |&byte| byte == 0);
        let text = parts.next().unwrap_or_default();
        self.0 = parts.next().unwrap_or_default();
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn long_messages_are_split_and_joined() {
        let (near, far) = tokio::io::duplex(1 << 20);
        let [mut near, mut far] = [near, far].map(|stream| Packets {
            stream,
            sequence: 0,
        });
        for length in [1, FULL, FULL + 1] {
            let message = vec![7; length];
            let (sent, received) = tokio::join!(near.send(&message), far.receive());
            sent.unwrap();
            assert!(received.unwrap() == message, "{length}");
            assert_eq!(near.sequence, far.sequence);
        }
    }
}
