//! `leasehold._native`: exposes `leasehold-bindings` to Python. `_native.pyi` has the types.

use std::{
    io,
    sync::Arc,
    task::{Poll, Waker},
    thread,
    time::Duration,
};

use leasehold_bindings::{self as common, Ending, Host, Language, Output};
use pyo3::{IntoPyObjectExt, prelude::*, types::PyTuple};

use self::{
    returned::{Failure, New, Outcome},
    wake::{Port, Unpark},
};

mod os;
mod returned;
mod wake;

/// The longest delay before a blocking call handles Ctrl-C.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(40);

static HOST: Host = Host::new(Language::Python);

// Fork safety relies on the GIL.
#[pymodule(gil_used = true)]
mod _native {
    #[pymodule_export]
    use super::{
        Call, Client, Failure, Feed, Guard, Lock, Port, Steps, after_fork, before_fork, claim,
        close_all, connect, create_table, flush_logs, logs, port,
    };

    #[pymodule_export]
    const REDIS_SCRIPT: &str = leasehold_bindings::REDIS_SCRIPT;

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}

#[pyfunction]
fn connect(url: Option<&str>, options: &str, environment: &str) -> Outcome<Client> {
    HOST.connect(url, options, environment).map(Client).into()
}

#[pyfunction]
fn claim(request: &str, options: &str) -> Outcome<Steps> {
    let steps = common::Steps::claim(Language::Python, request, options);
    steps.map(Steps).into()
}

#[pyfunction]
fn create_table(dialect: &str) -> Outcome<Steps> {
    common::Steps::create_table(dialect).map(Steps).into()
}

#[pyfunction]
fn before_fork() {
    // Otherwise this process has no background thread.
    if HOST.is_started() {
        leasehold_bindings::before_fork();
    }
}

#[pyfunction]
fn after_fork() {
    leasehold_bindings::after_fork();
}

#[pyfunction]
fn close_all() {
    HOST.close();
}

#[pyfunction]
fn logs() -> Option<New<Feed>> {
    HOST.logs().map(Feed).map(New)
}

#[pyfunction]
fn flush_logs() -> Option<New<Call>> {
    HOST.flush_logs().map(Call).map(New)
}

#[pyfunction]
fn port() -> io::Result<New<Port>> {
    Port::new().map(New)
}

#[pyclass(frozen)]
struct Call(common::Call);

#[pymethods]
impl Call {
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let poll = self.0.poll(&waker);
        if poll.is_pending() {
            // The next call takes the result: a signal that arrives meanwhile would discard it.
            py.detach(|| thread::park_timeout(SIGNAL_INTERVAL));
        }
        convert(py, poll)
    }

    fn poll(&self, py: Python<'_>, port: &Port, key: u64) -> PyResult<Py<PyAny>> {
        convert(py, self.0.poll(&port.waker(key)))
    }

    fn cancel(&self) {
        self.0.cancel();
    }
}

fn convert(py: Python<'_>, poll: Poll<common::Result<Output>>) -> PyResult<Py<PyAny>> {
    match poll {
        Poll::Pending => Ok(py.Ellipsis()),
        Poll::Ready(Ok(Output::Nothing)) => Ok(py.None()),
        Poll::Ready(Ok(Output::Text(text))) => text.into_py_any(py),
        Poll::Ready(Ok(Output::Guard(guard))) => New(Guard(guard)).into_py_any(py),
        Poll::Ready(Err(failure)) => Failure::of(failure).into_py_any(py),
    }
}

#[pyclass(frozen)]
struct Client(Arc<common::Client>);

#[pymethods]
impl Client {
    fn lock(&self, names: &Bound<'_, PyTuple>, options: &str) -> PyResult<Outcome<Lock>> {
        let names = names.iter().map(|it| it.extract::<String>());
        let names = names.collect::<PyResult<_>>()?;
        Ok(self.0.lock(names, options).map(Lock).into())
    }

    fn candidate(&self, name: String, value: String, options: &str) -> Outcome<Lock> {
        self.0.candidate(name, value, options).map(Lock).into()
    }

    fn job(&self, name: String, timing: &str, options: &str) -> Outcome<Lock> {
        self.0.job(name, timing, options).map(Lock).into()
    }

    fn will_connect(&self) -> bool {
        self.0.will_connect()
    }

    fn check_environment(&self, environment: &str) -> Option<New<Failure>> {
        self.0.check_environment(environment).err().map(Failure::of)
    }

    fn events(&self) -> Option<New<Feed>> {
        self.0.events().map(Feed).map(New)
    }

    fn passwords(&self) -> Option<New<Feed>> {
        self.0.passwords().map(Feed).map(New)
    }

    fn adopt(&self, lease: &str, options: &str) -> Outcome<Call> {
        self.0.adopt(lease, options).map(Call).into()
    }

    fn renew(&self, lease: String, options: &str) -> New<Call> {
        New(Call(self.0.renew(lease, options)))
    }

    fn release(&self, lease: String) -> New<Call> {
        New(Call(self.0.release(lease)))
    }

    fn jobs(&self, prefix: String) -> New<Call> {
        New(Call(self.0.jobs(prefix)))
    }

    fn job_history(&self, name: String) -> New<Call> {
        New(Call(self.0.job_history(name)))
    }

    fn is_job_healthy(&self, name: String) -> New<Call> {
        New(Call(self.0.is_job_healthy(name)))
    }

    fn list(&self, prefix: String) -> New<Call> {
        New(Call(self.0.list(prefix)))
    }

    fn force_release(&self, name: String, owner: String) -> New<Call> {
        New(Call(self.0.force_release(name, owner)))
    }

    fn ping(&self) -> New<Call> {
        New(Call(self.0.ping()))
    }

    fn inspect(&self, name: String) -> New<Call> {
        New(Call(self.0.inspect(name)))
    }

    fn leader(&self, name: String) -> New<Call> {
        New(Call(self.0.leader(name)))
    }

    fn leaders(&self, name: String) -> New<Feed> {
        New(Feed(common::Feed::leaders(Arc::clone(&self.0), name)))
    }

    fn simulate_loss(&self, name: String) -> New<Call> {
        New(Call(self.0.simulate_loss(name)))
    }

    fn drain(&self, options: &str) -> New<Call> {
        New(Call(self.0.drain(options)))
    }

    fn close(&self) -> New<Call> {
        New(Call(self.0.close()))
    }
}

#[pyclass(frozen)]
struct Lock(common::Lock);

#[pymethods]
impl Lock {
    fn acquire(&self, blocking: bool) -> New<Call> {
        New(Call(self.0.acquire(blocking)))
    }

    fn resume(&self, kept: &Bound<'_, PyTuple>) -> PyResult<New<Call>> {
        let kept = kept.iter().map(|it| Ok(it.cast_into::<Guard>()?));
        let kept = kept.collect::<PyResult<Vec<_>>>()?;
        let kept: Vec<_> = kept.iter().map(|it| &it.get().0).collect();
        Ok(New(Call(self.0.resume(&kept))))
    }

    fn overdue(&self, call: &Call) -> New<Call> {
        New(Call(self.0.overdue(&call.0)))
    }
}

#[pyclass(frozen)]
struct Guard(common::Guard);

#[pymethods]
impl Guard {
    fn deliver(&self) -> Option<New<Failure>> {
        self.0.deliver().err().map(Failure::of)
    }

    fn tokens(&self) -> String {
        self.0.tokens_json()
    }

    const fn is_renewed(&self) -> bool {
        self.0.is_renewed()
    }

    fn is_exclusive(&self) -> bool {
        self.0.is_exclusive()
    }

    const fn ttl(&self) -> f64 {
        self.0.ttl()
    }

    fn remaining(&self) -> f64 {
        self.0.remaining()
    }

    fn check(&self) -> Option<New<Failure>> {
        self.0.check().err().map(Failure::of)
    }

    fn progress(&self) -> Option<New<Failure>> {
        self.0.progress().err().map(Failure::of)
    }

    fn outlive_block(&self) -> New<Self> {
        New(Self(self.0.outlive_block()))
    }

    fn hand_over(&self) -> Outcome<Call> {
        self.0.hand_over().map(Call).into()
    }

    fn watch(&self) -> New<Call> {
        New(Call(self.0.watch()))
    }

    fn extend(&self, options: &str) -> New<Call> {
        New(Call(self.0.extend(options)))
    }

    fn proclaim(&self, value: String) -> New<Call> {
        New(Call(self.0.proclaim(value)))
    }

    const fn occurrence(&self) -> Option<f64> {
        self.0.occurrence()
    }

    fn release(&self, succeeded: bool, interrupted: bool) -> New<Call> {
        let ending = match (succeeded, interrupted) {
            (true, _) => Ending::Succeeded,
            (false, true) => Ending::Interrupted,
            (false, false) => Ending::Failed,
        };
        New(Call(self.0.release(ending)))
    }
}

#[pyclass(frozen)]
struct Feed(common::Feed);

#[pymethods]
impl Feed {
    fn read(&self) -> New<Call> {
        New(Call(self.0.read()))
    }

    fn answer(&self, succeeded: bool, text: String) {
        self.0.answer(succeeded, text);
    }
}

#[pyclass(frozen)]
struct Steps(common::Steps);

#[pymethods]
impl Steps {
    fn next(&self, outcome: &str) -> Outcome<String> {
        self.0.next(outcome).into()
    }
}
