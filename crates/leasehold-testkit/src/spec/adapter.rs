//! Makes a sequence's calls through another language's package.
//!
//! Each client is a process. It reads `[ID, STEP]` as one line of JSON, starts that call without
//! waiting for earlier ones, and writes `[ID, REPLY]` when the call returns.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    thread,
};

use tokio::sync::oneshot;

use super::{
    run::{Pending, Subject},
    sequence::{Reply, Step},
};

type Calls = Arc<Mutex<BTreeMap<u64, oneshot::Sender<Reply>>>>;

pub(super) struct Adapter {
    /// The process, and the id of its last call.
    process: Mutex<(Child, u64)>,
    calls: Calls,
}

impl Adapter {
    pub(super) fn start(mut command: Command) -> Self {
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = piped.stderr(Stdio::piped()).spawn().unwrap();
        let log = BufReader::new(child.stderr.take().unwrap()).lines();
        // Through the test harness, which shows it only after a failure.
        #[allow(clippy::print_stderr)]
        thread::spawn(|| {
            log.map_while(Result::ok)
                .for_each(|line| eprintln!("{line}"))
        });
        let (output, calls) = (child.stdout.take().unwrap(), Calls::default());
        let waiting = Arc::clone(&calls);
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let (id, reply): (u64, Reply) = serde_json::from_str(&line).expect(&line);
                let call = waiting.lock().unwrap().remove(&id);
                let _ = call.map(|it| it.send(reply));
            }
            // The process has exited, so no other reply will come.
            waiting.lock().unwrap().clear();
        });
        let process = Mutex::new((child, 0));
        Self { process, calls }
    }
}

impl Subject for Adapter {
    fn call(&self, step: Step) -> Pending {
        let (sender, reply) = oneshot::channel();
        let (child, id) = &mut *self.process.lock().unwrap();
        *id += 1;
        self.calls.lock().unwrap().insert(*id, sender);
        let line = serde_json::to_string(&(*id, step)).unwrap() + "\n";
        let input = child.stdin.as_mut().unwrap();
        input.write_all(line.as_bytes()).expect("the adapter runs");
        Box::pin(async { reply.await.unwrap_or(Reply::Cancelled) })
    }
}

impl Drop for Adapter {
    fn drop(&mut self) {
        if let Ok((child, _)) = self.process.get_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use crate::conformance::SOON;

    #[tokio::test]
    async fn a_call_ends_when_its_adapter_exits() {
        let mut command = Command::new("sh");
        command.args(["-c", "read line"]);
        let adapter = Adapter::start(command);
        let reply = tokio::time::timeout(SOON, adapter.call(Step::default())).await;
        std::assert_matches!(reply, Ok(Reply::Cancelled));
    }
}
