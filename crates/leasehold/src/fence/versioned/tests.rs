use std::sync::{Arc, Mutex};

use super::*;
use crate::fence::memory::Memory;

/// What becomes of the next write of content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InjectedFault {
    /// It is made, and no answer comes.
    AnswerLost,
    /// It is made, and sent again by a client that tells how the second one ended.
    Repeated,
    /// It is not made, for its version has changed just before.
    Overtaken,
}

/// A store in which something happens to one write, and then to the resource before anyone looks.
#[derive(Clone)]
struct Shaky {
    memory: Memory,
    next: Arc<Mutex<Option<InjectedFault>>>,
    /// Who claims right after that write, or before it when it is overtaken.
    successor: Option<FencingToken>,
    /// How often the successor writes.
    writes: usize,
}

impl Shaky {
    fn new(fault: InjectedFault, successor: Option<u64>, writes: usize) -> Self {
        Self {
            memory: Memory::default(),
            next: Arc::new(Mutex::new(Some(fault))),
            successor: successor.map(token),
            writes,
        }
    }

    async fn succeed(&self, resource: &str) {
        if let Some(token) = self.successor {
            let mut claim = self.memory.claim(resource, token).await.unwrap();
            for _ in 0..self.writes {
                claim.write(b"another's").await.unwrap();
            }
        }
    }
}

impl Versioned for Shaky {
    type Version = u64;

    async fn read(&self, resource: &str) -> Result<Found<u64>> {
        self.memory.read(resource).await
    }

    async fn replace(
        &self,
        resource: &str,
        seen: &u64,
        line: &str,
        content: Option<&[u8]>,
    ) -> Result<Option<u64>> {
        let fault = content.and_then(|_| self.next.lock().unwrap().take());
        if fault == Some(InjectedFault::Overtaken) {
            self.succeed(resource).await;
        }
        let replaced = self.memory.replace(resource, seen, line, content).await;
        match fault {
            None | Some(InjectedFault::Overtaken) => replaced,
            Some(fault) => {
                assert!(replaced.unwrap().is_some());
                self.succeed(resource).await;
                match fault {
                    InjectedFault::AnswerLost => Err(Error::store("the connection broke")),
                    _ => Ok(None),
                }
            }
        }
    }
}

fn token(number: u64) -> FencingToken {
    FencingToken::new(number).unwrap()
}

/// What a holder with 33 is told of its write, and what is there then.
async fn written(store: Shaky) -> (Result<()>, Vec<u8>) {
    let mut claim = store.claim("a", token(33)).await.unwrap();
    let told = claim.write(b"mine").await;
    let content = store.read("a").await.unwrap().content;
    (told, content)
}

#[tokio::test]
async fn a_write_whose_answer_was_lost_or_repeated_is_recognised() {
    for fault in [InjectedFault::AnswerLost, InjectedFault::Repeated] {
        // Also after others: 16 writes are remembered, and the claim is one.
        for (successor, writes) in [(None, 0), (Some(33), 14), (Some(34), 0), (Some(34), 14)] {
            let (told, content) = written(Shaky::new(fault, successor, writes)).await;
            told.unwrap_or_else(|error| panic!("{fault:?} {successor:?} {writes}: {error}"));
            let last = if writes == 0 { "mine" } else { "another's" };
            assert_eq!(content, last.as_bytes());
        }
    }
}

#[tokio::test]
async fn a_write_that_was_overtaken_is_stale_or_made_again() {
    let (told, content) = written(Shaky::new(InjectedFault::Overtaken, Some(34), 3)).await;
    assert!(told.unwrap_err().is_stale());
    assert_eq!(content, b"another's");
    let (told, content) = written(Shaky::new(InjectedFault::Overtaken, Some(33), 3)).await;
    told.unwrap();
    assert_eq!(content, b"mine");
}

#[tokio::test]
async fn a_write_that_nobody_remembers_is_not_called_stale() {
    for fault in [InjectedFault::Repeated, InjectedFault::Overtaken] {
        let (told, _) = written(Shaky::new(fault, Some(34), 30)).await;
        assert!(matches!(told, Err(Error::Store(_))), "{fault:?}: {told:?}");
    }
}
