use alloc::{format, string::String, sync::Arc, vec::Vec};
use core::fmt::{self, Write as _};

/// The unique id of **one acquisition**: never a thread, a session or a host.
///
/// 128 random bits, then who that is, for people: `<26 characters>;<client>;<host>/<pid>;<label>;`,
/// where host and label are percent-encoded. The random part makes it unique; the whole text is what
/// stores compare. On etcd the first field names the key and can repeat that of an earlier owner.
/// The random part then follows the client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner(Arc<str>);

impl Owner {
    /// How long an owner can be in bytes.
    pub const MAX_BYTES: usize = 1024;

    /// The owner of one acquisition, made of 128 random bits and who asks.
    #[must_use]
    pub fn new(random: u128, client: &ClientId, host: &str, pid: u32, label: &Label) -> Self {
        let host = host
            .char_indices()
            .nth(64)
            .map_or(host, |(end, _)| &host[..end]);
        let mut text = format!("{:UNIQUE_LENGTH$};{client};", "");
        encode(&mut text, host);
        let _ = write!(text, "/{pid};;");
        Self(text.into()).sibling(random, label)
    }

    /// Another owner of the same client and process. It is far cheaper than [`new`](Self::new).
    #[must_use]
    pub fn sibling(&self, random: u128, label: &Label) -> Self {
        let text = &self.0.as_bytes()[..self.0.len() - 1];
        let label_at = text.iter().rposition(|it| *it == b';').unwrap_or_default();
        let process = &self.0[UNIQUE_LENGTH..=label_at];
        let mut text = String::with_capacity(self.0.len() + 3 * label.as_str().len());
        base32(&mut text, random, UNIQUE_LENGTH);
        text.push_str(process);
        encode(&mut text, label.as_str());
        text.push(';');
        Self(text.into())
    }

    /// This owner with the first field of `earlier`. Its own random part moves behind the client.
    #[doc(hidden)]
    #[must_use]
    pub fn with_key_of(&self, earlier: &Self) -> Self {
        let [key, random, client] = [earlier.field(0), self.field(0), self.field(1)];
        let rest = &self.0[random.len() + 1 + client.len()..];
        Self([key, ";", client, random, rest].concat().into())
    }

    /// Whether a clone of this value exists.
    #[doc(hidden)]
    #[must_use]
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Reads an owner back from a store.
    ///
    /// # Errors
    ///
    /// `text` does not have the form of an owner.
    pub fn parse(text: &str) -> Result<Self, OwnerError> {
        let well_formed = || {
            let fields: Vec<&str> = text.strip_suffix(';')?.split(';').collect();
            let [unique, client, place, _label] = fields[..] else {
                return None;
            };
            let (_host, pid) = place.rsplit_once('/')?;
            let printable = text.bytes().all(|byte| byte.is_ascii_graphic());
            (unique.len() == UNIQUE_LENGTH && is_base32(unique) && is_base32(client))
                .then_some(())?;
            (printable && pid.parse::<u32>().is_ok() && text.len() <= Self::MAX_BYTES).then_some(())
        };
        well_formed().map(|()| Self(text.into())).ok_or(OwnerError)
    }

    /// The whole text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The client that asked.
    #[must_use]
    pub fn client(&self) -> ClientId {
        ClientId(self.client_field().into())
    }

    /// Whether `client` asked.
    #[must_use]
    pub fn is_of(&self, client: &ClientId) -> bool {
        self.client_field() == client.as_str()
    }

    /// The host that asked, as it calls itself.
    #[must_use]
    pub fn host(&self) -> String {
        decode(self.field(2).rsplit_once('/').map_or("", |(host, _)| host))
    }

    /// The process that asked, in its own process-id namespace: for people only.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.field(2)
            .rsplit_once('/')
            .and_then(|(_, pid)| pid.parse().ok())
            .unwrap_or(0)
    }

    /// Words about the holder for people to read.
    #[must_use]
    pub fn label(&self) -> String {
        decode(self.field(3))
    }

    fn client_field(&self) -> &str {
        let field = &self.0[UNIQUE_LENGTH + 1..];
        let bytes = field.bytes().take(ClientId::LENGTH);
        &field[..bytes.take_while(|it| *it != b';').count()]
    }

    fn field(&self, index: usize) -> &str {
        self.0.split(';').nth(index).unwrap_or("")
    }
}

impl AsRef<str> for Owner {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A text that is not an owner of this product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OwnerError;

impl fmt::Display for OwnerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not the owner value of a Leasehold lock")
    }
}

impl core::error::Error for OwnerError {}

/// The unique id of one client: where its pushes go.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(Arc<str>);

impl ClientId {
    const LENGTH: usize = 13;

    /// The id made of 64 random bits.
    #[must_use]
    pub fn new(random: u64) -> Self {
        let mut text = String::new();
        base32(&mut text, random.into(), Self::LENGTH);
        Self(text.into())
    }

    /// The id as text: 13 characters of `0-9a-z`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Words about the holder for people to read: at most 200 bytes of UTF-8.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Label(Arc<str>);

impl Label {
    /// The longest label in bytes.
    pub const MAX_BYTES: usize = 200;

    /// Checks `label`.
    ///
    /// # Errors
    ///
    /// `label` is longer than 200 bytes.
    pub fn new(label: impl Into<String>) -> Result<Self, LabelError> {
        let label: String = label.into();
        if label.len() > Self::MAX_BYTES {
            Err(LabelError(label.len()))
        } else {
            Ok(Self(label.into()))
        }
    }

    /// The label.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A label that is too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LabelError(usize);

impl fmt::Display for LabelError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a label of {} bytes is too long: at most 200", self.0)
    }
}

impl core::error::Error for LabelError {}

/// Crockford's alphabet in lower case: no letter that is read as another.
const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";

/// The characters of an owner's first field, which holds 128 bits.
const UNIQUE_LENGTH: usize = 26;

fn base32(text: &mut String, mut value: u128, digits: usize) {
    let mut bytes = [0; UNIQUE_LENGTH];
    for byte in bytes.iter_mut().rev() {
        *byte = ALPHABET[usize::try_from(value & 31).unwrap_or(0)];
        value >>= 5;
    }
    text.push_str(str::from_utf8(&bytes[UNIQUE_LENGTH - digits..]).unwrap_or_default());
}

fn is_base32(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| ALPHABET.contains(&byte))
}

/// Percent-encodes every byte that could be mistaken for a delimiter or spoil a terminal.
fn encode(encoded: &mut String, text: &str) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.:@+,=".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
}

/// Undoes [`encode`]; what is not valid stands for itself, for the text comes from a store.
fn decode(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut decoded = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        let hex = text.get(at + 1..at + 3).filter(|_| bytes[at] == b'%');
        if let Some(byte) = hex.and_then(|hex| u8::from_str_radix(hex, 16).ok()) {
            decoded.push(byte);
            at += 3;
        } else {
            decoded.push(bytes[at]);
            at += 1;
        }
    }
    String::from_utf8_lossy(&decoded).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn what_was_put_in_comes_out(
            random: u128, client: u64, host in ".{0,80}", pid: u32, label in ".{0,50}",
        ) {
            let client = ClientId::new(client);
            let label = Label::new(label).expect("short enough");
            let owner = Owner::new(random, &client, &host, pid, &label);
            let read = Owner::parse(owner.as_str()).expect("its own form");
            prop_assert_eq!(&read, &owner);
            prop_assert_eq!(read.client(), client);
            prop_assert_eq!(read.pid(), pid);
            let kept: String = host.chars().take(64).collect();
            prop_assert_eq!(read.host(), kept);
            prop_assert_eq!(read.label(), label.as_str());
        }

        #[test]
        fn an_owner_with_an_earlier_key_stays_unique_and_readable(key: u128, a: u128, b: u128) {
            let (client, label) = (ClientId::new(7), Label::new("x;y").expect("short enough"));
            let new = |random| Owner::new(random, &client, "host", 3, &label);
            let first = new(a).with_key_of(&new(key));
            let second = Owner::parse(new(b).with_key_of(&first).as_str()).expect("its own form");
            prop_assert!(new(key).as_str().starts_with(second.field(0)));
            prop_assert_eq!(first == second, a == b);
            prop_assert!(second.is_of(&client) && second.client() == client);
            prop_assert_eq!((second.host(), second.pid(), second.label()), ("host".into(), 3, "x;y".into()));
        }

        #[test]
        fn foreign_values_are_told_apart_and_never_panic(text in ".{0,120}") {
            let _ = Owner::parse(&text).map(|owner| (owner.host(), owner.label(), owner.pid()));
        }
    }

    #[test]
    fn an_owner_has_at_most_so_many_bytes() {
        let text = |label| format!("{};a;h/1;{};", "a".repeat(26), "x".repeat(label));
        let longest = Owner::MAX_BYTES - text(0).len();
        assert!(Owner::parse(&text(longest)).is_ok());
        assert!(Owner::parse(&text(longest + 1)).is_err());
    }

    #[test]
    fn values_of_other_libraries_are_foreign() {
        for text in [
            "",
            ";",
            "0123abcd",
            "uuid-of-redis-py",
            "a;b;c/1;d;",
            "~kept;x",
            ";;;;",
        ] {
            assert!(Owner::parse(text).is_err(), "{text}");
        }
    }
}
