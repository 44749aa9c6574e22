//! The helpers for Go, Ruby and PHP, in programs that need a second to wind down.

use std::{fs, path::Path, thread};

use leasehold::blocking::Client;
use leasehold_testkit::{deployments::Kind, on_deployments, proxy::Proxy, servers};
use nix::sys::signal::{Signal, kill};
use tokio::runtime::Runtime;

use super::{
    Hold, child_of, outcome,
    programs::{Program, command_in, sample},
};
use crate::kit::{Running, Said, Store, finish, wait_until};

const LANGUAGES: [&str; 3] = ["go", "ruby", "php"];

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

#[track_caller]
fn assert_error(said: &Said, kind: &str, message: &str) {
    let is_right = said.stdout.starts_with(kind) && said.stdout.contains(message);
    assert!(said.code() == 1 && is_right, "{kind} {message}: {said:?}");
}

fn holds_and_is_busy_skipped_or_killed(program: &Program, store: &Store) {
    let command = |arguments| program.command(store, arguments);
    let job = "job --once-per 1w --retry-failed";
    let killed = Running::start(&mut command(job));
    store.wait_begun();
    killed.signal(Signal::SIGKILL);
    wait_until("its run has failed", || outcome(store) == "failed");
    wait_until("it is free", || !store.is_held("job"));
    fs::remove_file(store.path().join("begun")).unwrap();

    let running = Running::start(&mut command(job));
    store.wait_begun();
    let holder = format!("held by process {}", running.pid());
    assert_error(&finish(&mut command("job -n")), "Busy", &holder);
    let token = store.status("job")["holders"][0]["fencing_token"].to_string();
    store.let_end();
    assert_eq!(running.end().code(), 0);
    assert_eq!(
        fs::read_to_string(store.path().join("begun")).unwrap(),
        token
    );
    assert_eq!(outcome(store), "succeeded");
    fs::remove_file(store.path().join("begun")).unwrap();
    assert_eq!(finish(&mut command(job)).code(), 0);
    assert!(!store.path().join("begun").exists());
}

/// `url` leads to `store`, through `proxies` if there are any.
fn winds_down_first(program: &Program, store: &Store, url: &str, proxies: &[Proxy], fault: Fault) {
    let name = format!("{fault:?}");
    let mut command = program.command(store, &format!("{name} --ttl 12s --grace 4s"));
    let running = Running::start(command.env("LEASEHOLD_URL", url));
    store.wait_begun();
    let finished = store.path().join("finished").display().to_string();
    let successor = store.start(["run", &name, "--", "test", "-e", &finished]);
    // Redlock does not list its waiters.
    if !url.starts_with("redlock") {
        wait_until("the successor waits", || store.waiters(&name) == 1);
    }
    let hold = child_of(running.pid()).unwrap();
    match fault {
        Fault::Partition => proxies.iter().for_each(Proxy::black_hole),
        Fault::ForceRelease => drop(store.ask(["release", "--force", &name, "--yes"])),
        Fault::TermToAll => {
            for pid in [running.pid(), child_of(hold).unwrap(), hold] {
                kill(pid, Signal::SIGTERM).unwrap();
            }
        }
        Fault::KilledHold => kill(hold, Signal::SIGKILL).unwrap(),
        Fault::StoppedHold => servers::pause_client(hold.as_raw(), url),
    }
    let (next, said) = (successor.end(), {
        wait_until("it has finished", || Path::new(&finished).exists());
        let _ = kill(hold, Signal::SIGCONT);
        running.end()
    });
    assert_eq!(next.code(), 0, "{fault:?} on {url}: the work overlapped");
    match fault {
        // The answer arrives while the lease still lasts.
        Fault::Partition => assert_error(&said, "Stopped", ""),
        Fault::TermToAll => assert_error(&said, "Stopped", "got a signal"),
        Fault::ForceRelease => assert_error(&said, "Lost", "released by force"),
        Fault::KilledHold => assert_error(&said, "Lost", "was killed"),
        Fault::StoppedHold => assert_error(&said, "Lost", ""),
    }
}

fn never_overlaps(language: &str, kind: Kind) {
    let (program, runtime) = (&Program::of(language), Runtime::new().unwrap());
    let servers = kind.start();
    if kind.has("jobs") {
        holds_and_is_busy_skipped_or_killed(program, &Store::at(&servers.url()));
    }
    let can_ask = Client::connect(&servers.url())
        .unwrap()
        .capabilities()
        .release_requests;
    let applies = |fault: &Fault| match fault {
        Fault::Partition => kind.has("proxy"),
        Fault::ForceRelease => can_ask,
        _ => true,
    };
    thread::scope(|threads| {
        for fault in FAULTS.into_iter().filter(applies) {
            let start = |&it| runtime.block_on(Proxy::start(it));
            let proxies = Vec::from_iter(servers.addresses().iter().map(start));
            let url = servers.url_at(&Vec::from_iter(proxies.iter().map(Proxy::address)));
            let store = Store::at(&servers.url());
            threads.spawn(move || winds_down_first(program, &store, &url, &proxies, fault));
        }
    });
}

on_deployments! {
    #[ignore = "soak"]
    the_go_helper_never_overlaps_with_its_successor: any => |kind| never_overlaps("go", kind);
    slow: redis postgres etcd;
}

#[test]
#[ignore = "needs Ruby and PHP"]
fn the_scripting_helpers_never_overlap_with_their_successors() {
    never_overlaps("ruby", Kind::Redis);
    never_overlaps("php", Kind::Redis);
}

#[test]
#[ignore = "needs Go, Ruby and PHP"]
fn only_work_that_has_seen_stop_fails_and_is_retried() {
    let job = "job --once-per 1w --retry-failed --max-hold 200ms";
    for language in LANGUAGES {
        let (program, store) = (Program::of(language), Store::new());
        let stopped = finish(&mut program.command(&store, job));
        assert_error(&stopped, "Stopped", "--max-hold has expired");
        fs::remove_file(store.path().join("begun")).unwrap();

        let job = job.replace("200ms", "1h");
        let blind = Running::start(program.command(&store, &job).env("BLIND", "1"));
        store.wait_begun();
        kill(child_of(blind.pid()).unwrap(), Signal::SIGTERM).unwrap();
        store.let_end();
        let said = blind.end();
        assert_eq!((said.code(), said.stdout.as_str()), (0, ""), "{language}");
        store.begin_again();
        assert_eq!(finish(&mut program.command(&store, &job)).code(), 0);
        assert!(!store.path().join("begun").exists(), "{language}");
    }
}

#[test]
#[ignore = "needs Go, Ruby and PHP"]
fn a_helper_s_error_has_the_message_of_hold() {
    let down = format!("job -n --url redis://{}", servers::refusing_address());
    for language in LANGUAGES {
        let (program, store) = (Program::of(language), Store::new());
        let command = |arguments| program.command(&store, arguments);
        assert_error(&finish(&mut command(&down)), "Unavailable", "refused");
        assert_error(&finish(&mut command("job --tll 1s")), "Error", "--ttl");
        let cleared = finish(command("job").env_remove("LEASEHOLD_URL"));
        assert_error(&cleared, "Error", "env[LEASEHOLD_URL]");
        assert!(!store.path().join("begun").exists());
    }
}

#[test]
#[ignore = "needs Ruby and PHP"]
fn a_nested_call_fails_and_a_forked_child_keeps_its_parent_s_lock() {
    const RUBY: &str = r#"require_relative "leasehold"
$stdout.sync = true
Process.setrlimit(:NOFILE, 2048)
files = Array.new(1100) { File.open("/dev/null") }
Leasehold.with_lock("a", "--also=b") do
  Leasehold.with_lock("c") { puts "other" }
  2.times { Leasehold.with_lock("b", "-w", "5") {} rescue puts $!.message[/already held/] }
  fork ? Process.wait : raise("in the child")
  system("leasehold run a -n -- true") or puts "kept"
end
Leasehold.with_lock("a", "--max-hold", "100ms") do |_, stop|
  Process.wait(fork { sleep 0.01 until stop.call; puts "child" })
  puts "parent" if stop.call
end rescue puts "stopped""#;
    const PHP: &str = r#"<?php require __DIR__ . '/leasehold.php';
use function Leasehold\with_lock;
posix_setrlimit(POSIX_RLIMIT_NOFILE, 2048, 2048);
for ($i = 0; $i < 1100; $i++) $files[] = fopen('/dev/null', 'r');
try { with_lock(['a', '--also=b'], function () {
    with_lock(['c'], fn () => print "other\n");
    for ($i = 0; $i < 2; $i++) try { with_lock(['b', '-w', '5'], fn () => 0); } catch (Exception $e) {
        if (str_contains($e->getMessage(), 'already held')) echo "already held\n";
    }
    if (!($child = pcntl_fork())) throw new DomainException('in the child');
    pcntl_waitpid($child, $status);
    system('leasehold run a -n -- true || echo kept');
}); } catch (DomainException) { exit; }
try { with_lock(['a', '--max-hold', '100ms'], function ($token, $stop) {
    if (!($child = pcntl_fork())) { while (!$stop()) usleep(10000); exit("child\n"); }
    pcntl_waitpid($child, $status);
    if ($stop()) echo "parent\n";
}); } catch (Leasehold\StoppedException) { echo "stopped\n"; }"#;
    for (language, main) in [("ruby", RUBY), ("php", PHP)] {
        let said = finish(&mut Program::new(language, main).command(&Store::new(), "unused"));
        let expected = "other\nalready held\nalready held\nkept\nchild\nparent\nstopped\n";
        assert_eq!(said.stdout, expected, "{language}: {said:?}");
    }
}

#[test]
#[ignore = "needs Ruby and PHP"]
fn an_exception_ends_the_wait_and_a_missing_cli_is_an_error() {
    const RUBY: &str = r#"require_relative "leasehold"
waiter = Thread.new { Leasehold.with_lock("job") {} rescue puts $!.message }
sleep 0.01 until waiter.backtrace.join.include?("gets")
reader, writer = IO.pipe
fork { writer.close; reader.read }
waiter.raise("interrupted")
waiter.join
ENV["PATH"] = "/nonexistent"
Leasehold.with_lock("job") {} rescue puts $!.is_a?(Leasehold::Error) && "missing""#;
    const PHP: &str = r#"<?php require __DIR__ . '/leasehold.php';
ini_set('default_socket_timeout', '-1');
pcntl_async_signals(true);
pcntl_signal(SIGALRM, fn () => throw new Exception("interrupted\n"));
pcntl_alarm(1);
try { Leasehold\with_lock(['job'], fn () => 0); } catch (Exception $e) { echo $e->getMessage(); }
putenv('PATH=/nonexistent');
try { Leasehold\with_lock(['job'], fn () => 0); } catch (Leasehold\LockException) { echo "missing\n"; }"#;
    let store = Store::new();
    let _holder = Hold::held(&store, "job");
    for (language, main) in [("ruby", RUBY), ("php", PHP)] {
        let program = Program::new(language, main);
        let said = finish(&mut program.command(&store, "unused"));
        assert_eq!(said.stdout, "interrupted\nmissing\n", "{said:?}");
        assert_eq!(store.waiters("job"), 0, "{language}");
    }
}

#[test]
#[ignore = "needs Go, Ruby and PHP"]
fn the_manual_s_programs_run() {
    for language in LANGUAGES {
        let program = Program::new(language, sample(language));
        let said = finish(&mut program.command(&Store::new(), "unused"));
        assert_eq!((said.code(), said.stderr.as_str()), (0, ""), "{language}");
        assert_eq!(said.stdout.lines().count(), 3, "{said:?}");
    }
}

#[test]
fn the_manual_s_script_runs_its_function_under_the_lock() {
    let store = Store::new();
    let script = || finish(command_in(&store, "bash").args(["-c", sample("bash")]));
    let said = script();
    let token = said.stdout.strip_prefix("migrating shop with token ");
    let token = token.map(|it| it.trim().parse::<u64>());
    assert!(matches!(token, Some(Ok(_))), "{said:?}");
    assert_ne!(script().stdout, said.stdout);
}
