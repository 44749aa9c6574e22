//! The floor: a plain socket, no library, one thread.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use anyhow::{Result, bail};

/// A connection that speaks just enough of the protocol.
#[derive(Debug)]
pub(crate) struct Raw {
    reader: BufReader<TcpStream>,
    writer: TcpStream,
}

impl Raw {
    pub(crate) fn connect(address: &str) -> Result<Self> {
        let writer = TcpStream::connect(address)?;
        writer.set_nodelay(true)?;
        Ok(Self {
            reader: BufReader::new(writer.try_clone()?),
            writer,
        })
    }

    pub(crate) fn send(&mut self, words: &[&str]) -> Result<()> {
        let mut message = format!("*{}\r\n", words.len());
        for word in words {
            message.push_str(&format!("${}\r\n{word}\r\n", word.len()));
        }
        Ok(self.writer.write_all(message.as_bytes())?)
    }

    /// The next reply as text: a status or an integer.
    pub(crate) fn reply(&mut self) -> Result<String> {
        let mut line = String::new();
        self.reader.read_line(&mut line)?;
        let (kind, rest) = line.trim_end().split_at(1);
        match kind {
            "+" | ":" => Ok(rest.into()),
            _ => bail!("the server says {line:?}"),
        }
    }
}
