//! The manual's helpers, in programs that need a second to wind down.

use std::{env, fs, path::Path, process::Command, thread};

use leasehold_testkit::{
    platform::require_linux,
    proxy::Proxy,
    servers::{PostgresServer, RedisServer, require},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::{TempDir, tempdir};
use tokio::runtime::Runtime;

use crate::kit::{Running, Store, finish, wait_until};

/// Each takes the arguments of `hold`. It creates `begun`, works until `end` exists or it must stop,
/// and then creates `finished`.
const GO: (&str, &str) = (
    r#"package main
import ("context"; "encoding/json"; "errors"; "fmt"; "os"; "os/exec"; "os/signal"; "syscall"; "time")
"#,
    r#"func main() {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM)
	err := Hold(context.Background(), func(ctx context.Context, token uint64) error {
		os.WriteFile("begun", []byte(fmt.Sprint(token)), 0o600)
		for _, err := os.Stat("end"); err != nil; _, err = os.Stat("end") {
			if time.Sleep(10 * time.Millisecond); ctx.Err() != nil { time.Sleep(time.Second); break }
		}
		return os.WriteFile("finished", nil, 0o600)
	}, os.Args[1:]...)
	if err != nil { fmt.Println(err); os.Exit(1) }
}"#,
);
const RUBY: &str = r#"trap("TERM") {}
with_lock(*ARGV) do |token, stop|
  File.write("begun", token)
  sleep 0.01 until File.exist?("end") || stop.call && sleep(1)
  File.write("finished", "")
end"#;
const PHP: &str = r#"pcntl_signal(SIGTERM, fn () => null);
with_lock(array_slice($argv, 1), function ($token, $stop) {
    file_put_contents('begun', $token);
    while (!file_exists('end') && !($stop() && !sleep(1))) usleep(10000);
    touch('finished');
});"#;
const BASH: &str = r#"trap : TERM
work() {
  echo -n "$1" >begun
  until [ -e end ] || { lock_stopping && sleep 1; }; do sleep 0.01; done
  touch finished
}
with_lock work "$@""#;

/// A helper of the manual with a main function.
struct Program {
    words: Vec<String>,
    _folder: TempDir,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Partition,
    ForceRelease,
    TermToAll,
    KilledHold,
    StoppedHold,
}

const FAULTS: [Fault; 5] = [
    Fault::Partition,
    Fault::ForceRelease,
    Fault::TermToAll,
    Fault::KilledHold,
    Fault::StoppedHold,
];

impl Program {
    fn new(language: &str, (head, main): (&str, &str)) -> Self {
        let page = include_str!("../../../../../docs/other-languages.md");
        let (_, rest) = page.split_once(&format!("```{language}\n")).unwrap();
        let (helper, _) = rest.split_once("```").unwrap();
        let folder = tempdir().unwrap();
        let source = folder.path().join(format!("main.{language}"));
        fs::write(&source, [head, helper, main].concat()).unwrap();
        let mut words = vec![require(language), source];
        if language == "go" {
            let mut build = Command::new(&words[0]);
            build.args(["build", "main.go"]).current_dir(folder.path());
            let built = build.output().unwrap();
            assert!(built.status.success(), "{built:?}");
            words = vec![folder.path().join("main")];
        }
        Self {
            words: words.iter().map(|it| it.display().to_string()).collect(),
            _folder: folder,
        }
    }

    /// It works in the folder of `store`, and connects to `url`.
    fn command(&self, store: &Store, url: &str, arguments: &str) -> Command {
        let cli = Path::new(env!("CARGO_BIN_EXE_leasehold")).parent().unwrap();
        let path = format!("{}:{}", cli.display(), env::var("PATH").unwrap());
        let mut command = Command::new(&self.words[0]);
        command.args(&self.words[1..]).args(arguments.split(' '));
        command.env("PATH", path).env("LEASEHOLD_URL", url);
        command.current_dir(store.path());
        command
    }

    fn holds_and_is_busy_skipped_or_killed(&self, store: &Store) {
        let command = |arguments| self.command(store, &store.url(), arguments);
        let job = "job --once-per 1w --retry-failed";
        let killed = Running::start(&mut command(job));
        store.wait_begun();
        killed.signal(Signal::SIGKILL);
        wait_until("its run has failed", || super::outcome(store) == "failed");
        wait_until("it is free", || !store.is_held("job"));
        fs::remove_file(store.path().join("begun")).unwrap();

        let running = Running::start(&mut command(job));
        store.wait_begun();
        assert_ne!(finish(&mut command("job -n")).code(), 0);
        let token = store.status("job")["holders"][0]["fencing_token"].to_string();
        store.let_end();
        assert_eq!(running.end().code(), 0);
        assert_eq!(
            fs::read_to_string(store.path().join("begun")).unwrap(),
            token
        );
        assert_eq!(super::outcome(store), "succeeded");
        fs::remove_file(store.path().join("begun")).unwrap();
        assert_eq!(finish(&mut command(job)).code(), 0);
        assert!(!store.path().join("begun").exists());
    }

    /// `url` leads to `store`, through `proxy` if there is one.
    fn winds_down_first(&self, store: &Store, (url, proxy): (&str, Option<&Proxy>), fault: Fault) {
        require_linux();
        let name = format!("{fault:?}");
        let arguments = format!("{name} --ttl 12s --grace 4s");
        let running = Running::start(&mut self.command(store, url, &arguments));
        store.wait_begun();
        let finished = store.path().join("finished").display().to_string();
        let successor = store.start(["run", &name, "--", "test", "-e", &finished]);
        wait_until("the successor waits", || store.waiters(&name) == 1);
        let hold = store.status(&name)["holders"][0]["pid"].as_i64().unwrap();
        let hold = Pid::from_raw(hold.try_into().unwrap());
        match fault {
            Fault::Partition => proxy.unwrap().black_hole(),
            Fault::ForceRelease => drop(store.ask(["release", "--force", &name, "--yes"])),
            Fault::TermToAll => {
                let children = fs::read_to_string(format!("/proc/{hold}/task/{hold}/children"));
                let sentinel = Pid::from_raw(children.unwrap().trim().parse().unwrap());
                for pid in [running.pid(), hold, sentinel] {
                    kill(pid, Signal::SIGTERM).unwrap();
                }
            }
            Fault::KilledHold => kill(hold, Signal::SIGKILL).unwrap(),
            Fault::StoppedHold => {
                // Stopped inside a write, it would block the file store.
                let _gate = proxy.is_none().then(|| store.close_gate());
                kill(hold, Signal::SIGSTOP).unwrap();
            }
        }
        let (next, said) = (successor.end(), {
            wait_until("it has finished", || Path::new(&finished).exists());
            let _ = kill(hold, Signal::SIGCONT);
            running.end()
        });
        assert_eq!(next.code(), 0, "{fault:?} on {url}: the work overlapped");
        // After a partition, the answer arrives while the lease still lasts.
        let is_lost = !matches!(fault, Fault::TermToAll | Fault::Partition);
        assert_eq!(said.code() != 0, is_lost, "{fault:?} on {url}: {said:?}");
    }

    fn passes_on_the_file_store(&self) {
        self.holds_and_is_busy_skipped_or_killed(&Store::new());
        thread::scope(|threads| {
            for fault in FAULTS.into_iter().filter(|it| *it != Fault::Partition) {
                let store = Store::new();
                threads.spawn(move || self.winds_down_first(&store, (&store.url(), None), fault));
            }
        });
    }
}

#[test]
fn the_bash_helper_holds_and_stops() {
    let program = Program::new("bash", ("", BASH));
    program.holds_and_is_busy_skipped_or_killed(&Store::new());
    let store = Store::new();
    program.winds_down_first(&store, (&store.url(), None), Fault::ForceRelease);
}

#[test]
#[ignore = "deep: it needs Ruby and PHP, and waits for leases to end"]
fn the_scripting_helpers_never_overlap_with_their_successors() {
    for (language, main) in [("ruby", RUBY), ("php", PHP), ("bash", BASH)] {
        Program::new(language, ("", main)).passes_on_the_file_store();
    }
}

#[test]
#[ignore = "deep: it needs Go, and waits for leases to end"]
fn the_go_helper_never_overlaps_with_its_successor() {
    let (program, runtime) = (&Program::new("go", GO), &Runtime::new().unwrap());
    program.passes_on_the_file_store();
    let (redis, postgres) = (RedisServer::start(), PostgresServer::start());
    for (url, address) in [
        (redis.url(), redis.address()),
        (postgres.url(), postgres.address()),
    ] {
        program.holds_and_is_busy_skipped_or_killed(&Store::at(&url));
        thread::scope(|threads| {
            for fault in FAULTS {
                let (store, proxy) = (Store::at(&url), runtime.block_on(Proxy::start(address)));
                let url = url.replace(&address.to_string(), &proxy.address().to_string());
                threads
                    .spawn(move || program.winds_down_first(&store, (&url, Some(&proxy)), fault));
            }
        });
    }
}
