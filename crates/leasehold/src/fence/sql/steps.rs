//! Lets a driver run the statements of a claim, which does no I/O itself.

use std::{
    any::Any,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::{Arc, MutexGuard},
    task::{Context, Poll, Waker},
};

use crate::{fence::Error, sync::Mutex};

/// The statements of one operation, each of which depends on the outcomes before it.
pub struct Steps {
    script: Option<Script>,
    session: Session,
    /// The driver's last error. The script may clean up before it ends with that.
    error: Option<Box<dyn Any + Send>>,
}

/// It is pending only while it waits for an outcome, so it needs no runtime.
type Script = Pin<Box<dyn Future<Output = Result<(), Stop<String>>> + Send>>;

/// A statement for the driver to run.
#[derive(Debug)]
#[non_exhaustive]
pub struct Statement {
    /// The placeholders are `$1` on PostgreSQL and `?` elsewhere.
    pub sql: String,
    /// Each is used once, and in order.
    pub values: Vec<Value>,
    /// If true, it is `COMMIT` or `ROLLBACK`. The driver ends its transaction in that way, and begins
    /// another before it goes on.
    pub restarts: bool,
}

/// How a transaction ends before a restart.
#[derive(Clone, Copy)]
pub(super) enum End {
    Commit,
    Rollback,
}

/// A parameter of a statement.
#[derive(Debug)]
#[allow(clippy::exhaustive_enums)] // a driver binds every kind
pub enum Value {
    /// A name or a setting.
    Text(String),
    /// A text to send as UTF-8, whatever the connection's character set is.
    Bytes(String),
    /// A fencing token.
    Number(i64),
}

/// The columns of a statement's first row, as text. It is empty if there was no row.
pub type Row = Vec<Option<String>>;

/// Why the steps have ended early.
#[derive(Debug)]
#[allow(clippy::exhaustive_enums)] // a driver reports each
pub enum Stop<E> {
    /// A statement has failed, and the driver's last error says it best.
    Failed(E),
    /// The claim is stale, or would protect nothing.
    Refused(Error),
    /// An earlier holder's transaction has outlasted the wait.
    Busy(crate::Error),
}

/// The script's view of the connection.
#[derive(Clone, Default)]
pub(super) struct Session(Arc<Mutex<Exchange>>);

#[derive(Default)]
struct Exchange {
    statement: Option<Statement>,
    outcome: Option<Result<Row, String>>,
    in_transaction: Option<bool>,
}

impl Steps {
    pub(super) fn new<F>(script: impl FnOnce(Session) -> F) -> Self
    where
        F: Future<Output = Result<(), Stop<String>>> + Send + 'static,
    {
        let session = Session::default();
        let script = Box::pin(script(session.clone()));
        Self {
            script: Some(script),
            session,
            error: None,
        }
    }

    /// Says whether the next statement runs in a transaction, if the driver knows. On MySQL, that
    /// transaction must have begun.
    pub fn set_in_transaction(&mut self, known: Option<bool>) {
        self.session.exchange().in_transaction = known;
    }

    /// Takes the `outcome` of the last statement, or an empty row at first. Returns the next
    /// statement, or `None` at the end. `describe` gives an error's codes and messages.
    ///
    /// # Errors
    ///
    /// A refusal, or the driver's last error.
    pub fn advance<E: Send + 'static>(
        &mut self,
        outcome: Result<Row, E>,
        describe: impl FnOnce(&E) -> String,
    ) -> Result<Option<Statement>, Stop<E>> {
        let Some(mut script) = self.script.take() else {
            return Err(Stop::Refused(Error::store("the steps have ended")));
        };
        self.session.exchange().outcome = Some(outcome.as_ref().cloned().map_err(describe));
        if let Err(error) = outcome {
            self.error = Some(Box::new(error));
        }
        let poll = script
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        match poll {
            Poll::Pending => {
                self.script = Some(script);
                Ok(self.session.exchange().statement.take())
            }
            Poll::Ready(Ok(())) => Ok(None),
            Poll::Ready(Err(Stop::Refused(error))) => Err(Stop::Refused(error)),
            Poll::Ready(Err(Stop::Busy(error))) => Err(Stop::Busy(error)),
            Poll::Ready(Err(Stop::Failed(text))) => {
                Err(match self.error.take().and_then(|it| it.downcast().ok()) {
                    Some(error) => Stop::Failed(*error),
                    None => Stop::Refused(Error::store(text)),
                })
            }
        }
    }
}

impl fmt::Debug for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Steps").finish_non_exhaustive()
    }
}

impl<E: Into<Box<dyn std::error::Error + Send + Sync>>> From<Stop<E>> for Error {
    fn from(stop: Stop<E>) -> Self {
        match stop {
            Stop::Failed(error) => Self::store(error),
            Stop::Refused(error) => error,
            Stop::Busy(error) => Self::store(error),
        }
    }
}

impl<E> From<Error> for Stop<E> {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl Session {
    /// Has the driver run a statement. A failure carries the description of its error.
    pub(super) async fn run(&self, sql: &str, values: Vec<Value>) -> Result<Row, Stop<String>> {
        self.send(Statement {
            sql: sql.into(),
            values,
            restarts: false,
        })
        .await
    }

    /// Has the driver end its transaction, and begin another.
    pub(super) async fn restart(&self, end: End) -> Result<(), Stop<String>> {
        let sql = match end {
            End::Commit => "COMMIT",
            End::Rollback => "ROLLBACK",
        };
        let statement = Statement {
            sql: sql.into(),
            values: Vec::new(),
            restarts: true,
        };
        self.send(statement).await.map(drop)
    }

    async fn send(&self, statement: Statement) -> Result<Row, Stop<String>> {
        self.exchange().statement = Some(statement);
        self.exchange().outcome = None;
        let take = || self.exchange().outcome.take();
        let outcome = poll_fn(|_| take().map_or(Poll::Pending, Poll::Ready)).await;
        outcome.map_err(Stop::Failed)
    }

    /// Whether `sql` fails with an error that mentions one of the `expected` texts.
    pub(super) async fn fails(&self, sql: &str, expected: &[&str]) -> Result<bool, Stop<String>> {
        match self.run(sql, Vec::new()).await {
            Err(stop) if stop.mentions(expected) => Ok(true),
            outcome => outcome.map(|_| false),
        }
    }

    pub(super) fn in_transaction(&self) -> Option<bool> {
        self.exchange().in_transaction
    }

    fn exchange(&self) -> MutexGuard<'_, Exchange> {
        self.0.lock()
    }
}

impl Stop<String> {
    pub(super) fn mentions(&self, texts: &[&str]) -> bool {
        matches!(self, Self::Failed(error) if texts.iter().any(|it| error.contains(it)))
    }
}
