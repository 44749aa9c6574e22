//! Wakes a Python thread or event loop without taking the GIL.

use std::{
    io::{self, PipeReader, PipeWriter, Read, Write},
    mem,
    os::fd::{AsRawFd, RawFd},
    sync::{Arc, Mutex, PoisonError},
    task::{Wake, Waker},
    thread::Thread,
};

use pyo3::prelude::*;

pub(crate) struct Unpark(pub(crate) Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// A queue of the keys of finished calls, with a descriptor that is readable while it has any.
#[pyclass(frozen)]
pub(crate) struct Port(Arc<Queue>);

/// The pipe holds one byte per non-empty batch of keys, so it never fills up.
struct Queue {
    keys: Mutex<Vec<u64>>,
    reader: PipeReader,
    writer: PipeWriter,
}

#[pymethods]
impl Port {
    #[new]
    fn new() -> io::Result<Self> {
        let (keys, (reader, writer)) = (Mutex::default(), io::pipe()?);
        Ok(Self(Arc::new(Queue {
            keys,
            reader,
            writer,
        })))
    }

    fn fileno(&self) -> RawFd {
        self.0.reader.as_raw_fd()
    }

    fn drain(&self) -> io::Result<Vec<u64>> {
        let keys = mem::take(&mut *self.0.keys.lock().unwrap_or_else(PoisonError::into_inner));
        if !keys.is_empty() {
            (&self.0.reader).read_exact(&mut [0])?;
        }
        Ok(keys)
    }
}

impl Port {
    pub(crate) fn waker(&self, key: u64) -> Waker {
        Arc::new(Post(Arc::clone(&self.0), key)).into()
    }
}

struct Post(Arc<Queue>, u64);

impl Wake for Post {
    fn wake(self: Arc<Self>) {
        let mut keys = self.0.keys.lock().unwrap_or_else(PoisonError::into_inner);
        keys.push(self.1);
        let is_first = keys.len() == 1;
        drop(keys);
        if is_first {
            let _ = (&self.0.writer).write_all(&[0]);
        }
    }
}
