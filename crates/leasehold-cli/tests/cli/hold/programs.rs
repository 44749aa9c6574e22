//! Programs that use the helpers in `examples/hold`.
//!
//! Each takes the arguments of `hold`. It creates `begun`, and works until `end` exists or it must
//! stop. Then it needs a second to wind down, and creates `finished`. With `BLIND` set it never
//! looks for `stop`. It prints the kind and the message of an error, and exits with 1.

use std::{env, fs, path::Path, process::Command};

use leasehold_testkit::servers::require;
use tempfile::{TempDir, tempdir};

use crate::kit::Store;

const GO_HELPER: &str = include_str!("../../../../../examples/hold/leasehold.go");
const RUBY_HELPER: &str = include_str!("../../../../../examples/hold/leasehold.rb");
const PHP_HELPER: &str = include_str!("../../../../../examples/hold/leasehold.php");

const GO: &str = r#"package main
import ("context"; "errors"; "fmt"; "os"; "os/signal"; "syscall"; "time"; "app/leasehold")
func work(ctx context.Context, token uint64) error {
	os.WriteFile("begun", []byte(fmt.Sprint(token)), 0o600)
	defer os.WriteFile("finished", nil, 0o600)
	for _, err := os.Stat("end"); err != nil; _, err = os.Stat("end") {
		time.Sleep(10 * time.Millisecond)
		if os.Getenv("BLIND") == "" && ctx.Err() != nil { time.Sleep(time.Second); return ctx.Err() }
	}
	return nil
}
func main() {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM)
	err := leasehold.Hold(context.Background(), work, os.Args[1:]...)
	if err == nil { return }
	kind := "Error"
	switch {
	case errors.Is(err, leasehold.ErrLost): kind = "Lost"
	case errors.Is(err, leasehold.ErrStopped): kind = "Stopped"
	case errors.Is(err, leasehold.ErrBusy): kind = "Busy"
	case errors.Is(err, leasehold.ErrUnavailable): kind = "Unavailable"
	}
	fmt.Println(kind, err)
	os.Exit(1)
}"#;
const RUBY: &str = r##"require_relative "leasehold"
trap("TERM") {}
begin
  Leasehold.with_lock(*ARGV) do |token, stop|
    File.write("begun", token)
    sleep 0.01 until File.exist?("end") || !ENV["BLIND"] && stop.call && sleep(1)
    File.write("finished", "")
  end
rescue Leasehold::Error => e
  puts "#{e.class.name.delete_prefix("Leasehold::")} #{e.message}"
  exit 1
end"##;
const PHP: &str = r#"<?php require __DIR__ . '/leasehold.php';
pcntl_signal(SIGTERM, fn () => null);
try {
    Leasehold\with_lock(array_slice($argv, 1), function ($token, $stop) {
        file_put_contents('begun', $token);
        while (!file_exists('end') && !(!getenv('BLIND') && $stop() && !sleep(1))) usleep(10000);
        touch('finished');
    });
} catch (Leasehold\LockException $e) {
    echo strtr($e::class, ['Leasehold\\' => '', 'LockException' => 'Error', 'Exception' => '']), ' ', $e->getMessage();
    exit(1);
}"#;

pub(super) struct Program {
    words: Vec<String>,
    _folder: TempDir,
}

impl Program {
    pub(super) fn of(language: &str) -> Self {
        match language {
            "go" => Self::new(language, GO),
            "ruby" => Self::new(language, RUBY),
            _ => Self::new(language, PHP),
        }
    }

    /// Puts `main` beside the helper, and builds it.
    pub(super) fn new(language: &str, main: &str) -> Self {
        let folder = tempdir().unwrap();
        let source = folder.path().join(format!("main.{language}"));
        fs::create_dir(folder.path().join("leasehold")).unwrap();
        for (file, text) in [
            ("go.mod", "module app\ngo 1.27\n"),
            ("leasehold/leasehold.go", GO_HELPER),
            ("leasehold.rb", RUBY_HELPER),
            ("leasehold.php", PHP_HELPER),
        ] {
            fs::write(folder.path().join(file), text).unwrap();
        }
        fs::write(&source, main).unwrap();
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

    /// It works in the folder of `store`.
    pub(super) fn command(&self, store: &Store, arguments: &str) -> Command {
        let mut command = command_in(store, &self.words[0]);
        command.args(&self.words[1..]).args(arguments.split(' '));
        command
    }
}

/// `program` in the folder of `store`, with its URL, and with this build in the `PATH`.
pub(super) fn command_in(store: &Store, program: &str) -> Command {
    let cli = Path::new(env!("CARGO_BIN_EXE_leasehold")).parent().unwrap();
    let path = format!("{}:{}", cli.display(), env::var("PATH").unwrap());
    let mut command = Command::new(program);
    command.env("PATH", path).env("LEASEHOLD_URL", store.url());
    command.env("XDG_STATE_HOME", store.path());
    command.current_dir(store.path());
    command
}

/// The first sample of the manual's page in `language`.
pub(super) fn sample(language: &str) -> &'static str {
    let page = include_str!("../../../../../docs/other-languages.md");
    let (_, rest) = page.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0
}
